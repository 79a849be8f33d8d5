package play

import "math"

// digest is a running hash of numbers and texts.
type digest uint64

func (d *digest) add(values ...uint64) {
	for _, v := range values {
		*d = digest(mix(uint64(*d) + v + 1))
	}
}

func (d *digest) addText(text string) {
	d.add(uint64(len(text)))
	for i := range len(text) {
		d.add(uint64(text[i]))
	}
}

// noteDecision adds something that a balancer has done now to Figures.Decisions.
func (w *world) noteDecision(what string, values ...uint64) {
	w.decisions.add(math.Float64bits(w.now))
	w.decisions.addText(what)
	w.decisions.add(values...)
}

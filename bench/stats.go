package main

import "slices"

// Sample is the result of one run of one contestant.
type Sample struct {
	Requests int64   `json:"requests"` // finished in the measured window
	Seconds  float64 `json:"seconds"`
	RPS      float64 `json:"rps"`
	CPU      float64 `json:"cpu_us"`  // the proxy's CPU time per request
	User     float64 `json:"user_us"` // the part of CPU spent in user mode
	Sys      float64 `json:"sys_us"`
	Bench    float64 `json:"bench_us"` // CPU of load generator and upstream, per request
	P50      float64 `json:"p50_us"`
	P99      float64 `json:"p99_us"`
	P999     float64 `json:"p999_us"`
	Max      float64 `json:"max_us"`
	Errors   int64   `json:"errors"` // broken connections, non-200 statuses, unanswered open-loop requests
	Wrong    int64   `json:"wrong"`  // responses with wrong bytes
	RSS      int64   `json:"rss_bytes"`
	Others   float64 `json:"others"` // share of the machine used by other processes, a measure of noise

	Memory float64 `json:"idle_bytes,omitempty"`   // the proxy's user memory per idle connection or transfer
	Kernel float64 `json:"kernel_bytes,omitempty"` // in its sockets and pipes, per transfer

	// Results with Gzip. In a case with Downloads, they describe the downloads.
	Size       float64 `json:"compressed_bytes,omitempty"`            // mean size of a compressed body
	Compressed float64 `json:"compressed_bytes_per_second,omitempty"` // counted before compression
	Plain      int64   `json:"uncompressed,omitempty"`                // responses that were not compressed

	// Results without clients.
	IdleCPU float64 `json:"idle_cpu_ms,omitempty"`       // per second
	Wakeups float64 `json:"wakeups,omitempty"`           // per second
	Private int64   `json:"private_bytes,omitempty"`     // anonymous memory
	Shared  int64   `json:"shared_bytes,omitempty"`      // resident pages of files, mostly the executable
	Start   float64 `json:"start_seconds,omitempty"`     // until the first response
	Early   float64 `json:"early_cpu_seconds,omitempty"` // see Case.EarlySeconds
	Reload  float64 `json:"reload_cpu_seconds,omitempty"`

	// Results with slow clients.
	AloneP99 float64 `json:"alone_p99_us,omitempty"` // p99 just before, without slow clients
	Slow     int64   `json:"slow_clients,omitempty"` // slow clients still connected at the end
	Cut      int64   `json:"slow_cut,omitempty"`     // times that the proxy disconnected a slow client

	// Outcomes of the connections in a flood.
	Served  int64 `json:"served,omitempty"`
	Refused int64 `json:"refused,omitempty"` // got a 503
	Closed  int64 `json:"closed,omitempty"`  // closed without a response
	Silent  int64 `json:"silent,omitempty"`  // neither answered nor closed
	Kept    int64 `json:"kept,omitempty"`    // served connections that were served again after the flood
}

// Row is a contestant's result in one case. Errors are summed over the rounds; all other figures
// are medians.
type Row struct {
	Name    string   `json:"name"`
	Version string   `json:"version"`
	Peer    bool     `json:"peer"`
	Context bool     `json:"context,omitempty"` // neither judged nor a peer
	Invalid string   `json:"invalid,omitempty"` // why the figures are invalid
	Median  Sample   `json:"median"`
	CPUx    float64  `json:"cpu_ratio"` // median of per-round ratios to the better peer; 0 without a peer
	P50x    float64  `json:"p50_ratio"`
	P99x    float64  `json:"p99_ratio"`
	P999x   float64  `json:"p999_ratio"`
	Rounds  []Sample `json:"rounds"`
}

// Result holds the results of one case.
type Result struct {
	Case   Case   `json:"case"`
	Better string `json:"better_peer,omitempty"`
	Rows   []Row  `json:"rows"`
	// Direct has the rounds without a proxy, in a case with AddedLatency.
	Direct []Sample `json:"direct,omitempty"`
}

// settle fills in medians and ratios.
func (r *Result) settle() {
	for i := range r.Rows {
		row := &r.Rows[i]
		row.Median = medians(row.Rounds)
		if row.Median.Wrong > 0 && row.Invalid == "" {
			row.Invalid = "wrong bytes under load"
		}
		if r.Case.Gzip && r.Case.Downloads == 0 && row.Median.Plain > 0 && row.Invalid == "" {
			row.Invalid = "uncompressed responses under load"
		}
		if r.Case.Gzip && row.Median.Compressed == 0 && row.Invalid == "" {
			row.Invalid = "no compressed response under load"
		}
		if row.Median.Requests == 0 && row.Invalid == "" && r.Case.Kind != Resting {
			row.Invalid = "no request finished"
		}
	}
	better := r.better(r.Case.Goal.Of)
	if better == nil {
		return
	}
	r.Better = better.Name
	for i := range r.Rows {
		row := &r.Rows[i]
		row.CPUx = ratio(row.Rounds, better.Rounds, CPU.of)
		row.P50x = ratio(row.Rounds, better.Rounds, func(s Sample) float64 { return s.P50 })
		row.P99x = ratio(row.Rounds, better.Rounds, P99.of)
		row.P999x = ratio(row.Rounds, better.Rounds, func(s Sample) float64 { return s.P999 })
	}
}

// better returns the valid peer with the lowest median of a figure, or nil. Under load, a figure of
// zero was not measured.
func (r *Result) better(f Figure) (best *Row) {
	for i := range r.Rows {
		row := &r.Rows[i]
		x := f.of(row.Median)
		if row.Peer && row.Invalid == "" && (x != 0 || r.Case.Kind == Resting) && (best == nil || x < f.of(best.Median)) {
			best = row
		}
	}
	return best
}

// valid returns the row of a contestant, or nil if it is absent or invalid.
func (r *Result) valid(name string) *Row {
	i := slices.IndexFunc(r.Rows, func(row Row) bool { return row.Name == name && row.Invalid == "" })
	if i < 0 {
		return nil
	}
	return &r.Rows[i]
}

// slowest returns the requests per second of the slowest peer, or of the slowest contestant if
// there is no peer.
func (r *Result) slowest() float64 {
	var peers, all []float64
	for _, row := range r.Rows {
		if row.Invalid != "" {
			continue
		}
		all = append(all, row.Median.RPS)
		if row.Peer {
			peers = append(peers, row.Median.RPS)
		}
	}
	switch {
	case len(peers) > 0:
		return slices.Min(peers)
	case len(all) > 0:
		return slices.Min(all)
	}
	return 0
}

// ratio returns the median of the per-round ratios of a's figure to b's, so that temporary noise
// affects both. It skips rounds in which b has no figure, and returns 0 if none remain.
func ratio(a, b []Sample, of func(Sample) float64) float64 { return median(ratios(a, b, of)) }

func ratios(a, b []Sample, of func(Sample) float64) (rs []float64) {
	for i := range min(len(a), len(b)) {
		if y := of(b[i]); y > 0 {
			rs = append(rs, of(a[i])/y)
		}
	}
	return rs
}

func medians(rounds []Sample) Sample {
	m := Sample{
		Requests: pick(rounds, func(s Sample) int64 { return s.Requests }),
		Seconds:  pick(rounds, func(s Sample) float64 { return s.Seconds }),
		RPS:      pick(rounds, func(s Sample) float64 { return s.RPS }),
		CPU:      pick(rounds, func(s Sample) float64 { return s.CPU }),
		User:     pick(rounds, func(s Sample) float64 { return s.User }),
		Sys:      pick(rounds, func(s Sample) float64 { return s.Sys }),
		Bench:    pick(rounds, func(s Sample) float64 { return s.Bench }),
		P50:      pick(rounds, func(s Sample) float64 { return s.P50 }),
		P99:      pick(rounds, func(s Sample) float64 { return s.P99 }),
		P999:     pick(rounds, func(s Sample) float64 { return s.P999 }),
		Max:      pick(rounds, func(s Sample) float64 { return s.Max }),
		RSS:      pick(rounds, func(s Sample) int64 { return s.RSS }),
		Others:   pick(rounds, func(s Sample) float64 { return s.Others }),
		Memory:   pick(rounds, func(s Sample) float64 { return s.Memory }),
		IdleCPU:  pick(rounds, func(s Sample) float64 { return s.IdleCPU }),
		Wakeups:  pick(rounds, func(s Sample) float64 { return s.Wakeups }),
		Private:  pick(rounds, func(s Sample) int64 { return s.Private }),
		Shared:   pick(rounds, func(s Sample) int64 { return s.Shared }),
		Start:    pick(rounds, func(s Sample) float64 { return s.Start }),
		Reload:   pick(rounds, func(s Sample) float64 { return s.Reload }),
		AloneP99: pick(rounds, func(s Sample) float64 { return s.AloneP99 }),
		Slow:     pick(rounds, func(s Sample) int64 { return s.Slow }),
		Served:   pick(rounds, func(s Sample) int64 { return s.Served }),
		Refused:  pick(rounds, func(s Sample) int64 { return s.Refused }),
		Closed:   pick(rounds, func(s Sample) int64 { return s.Closed }),
		Silent:   pick(rounds, func(s Sample) int64 { return s.Silent }),
		Kept:     pick(rounds, func(s Sample) int64 { return s.Kept }),
	}
	m.Early = pick(rounds, func(s Sample) float64 { return s.Early })
	m.Kernel = pick(rounds, func(s Sample) float64 { return s.Kernel })
	m.Size = pick(rounds, func(s Sample) float64 { return s.Size })
	m.Compressed = pick(rounds, func(s Sample) float64 { return s.Compressed })
	for _, s := range rounds {
		m.Plain += s.Plain
		m.Errors += s.Errors
		m.Wrong += s.Wrong
		m.Cut += s.Cut
	}
	return m
}

func pick[T int64 | float64](rounds []Sample, of func(Sample) T) T {
	xs := make([]T, len(rounds))
	for i, s := range rounds {
		xs[i] = of(s)
	}
	return median(xs)
}

// median returns the median of xs, or 0 if xs is empty.
func median[T int64 | float64](xs []T) T {
	if len(xs) == 0 {
		return 0
	}
	xs = slices.Sorted(slices.Values(xs))
	return (xs[(len(xs)-1)/2] + xs[len(xs)/2]) / 2
}

// count fills in the latencies, and the CPU time per request between two readings.
func (s *Sample) count(h *Hist, from, to Usage) {
	us := func(ns int64) float64 { return float64(ns) / 1e3 }
	s.P50 = us(h.Quantile(0.5))
	s.P99 = us(h.Quantile(0.99))
	s.P999 = us(h.Quantile(0.999))
	s.Max = us(h.max)
	if s.Seconds > 0 {
		s.RPS = float64(s.Requests) / s.Seconds
	}
	if s.Requests > 0 {
		s.CPU = us(to.Run-from.Run) / float64(s.Requests)
	}
	if user, sys := float64(to.User-from.User), float64(to.Sys-from.Sys); user+sys > 0 {
		s.User = s.CPU * user / (user + sys)
		s.Sys = s.CPU * sys / (user + sys)
	}
}

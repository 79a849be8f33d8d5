package top

import (
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"
	"unicode/utf8"

	"github.com/gdamore/tcell/v2"
	"golang.org/x/text/encoding/unicode"
)

// terminal draws frames, and turns events into keys and pasted text.
type terminal struct {
	tcell.Screen
	tty       *gatedTty
	events    chan tcell.Event
	colour    bool
	pasting   bool
	pasted    []byte
	lastEvent time.Time
}

func openTerminal(colour bool) (*terminal, error) {
	info, err := tcell.LookupTerminfo(os.Getenv("TERM"))
	if err != nil { // servers often lack terminfo for new terminals, which all emulate xterm
		info, _ = tcell.LookupTerminfo("xterm")
	}
	plainer := *info
	plainer.AltChars = "" // few terminals support the alternate set's block and arrows
	tcell.SetEncodingFallback(tcell.EncodingFallbackASCII)
	for _, name := range []string{"utf-8", "utf8"} {
		tcell.RegisterEncoding(name, unicode.UTF8) // tcell's own decoder hangs at an invalid byte
	}
	tty := &gatedTty{turn: make(chan struct{}, 1)}
	tty.Tty, err = tcell.NewDevTty()
	if err != nil {
		return nil, err
	}
	screen, err := tcell.NewTerminfoScreenFromTtyTerminfo(tty, &plainer)
	if err == nil {
		err = screen.Init()
	}
	if err != nil {
		return nil, err
	}
	for i, r := range []rune("▁▂▃▄▅▆▇█▒·–…") { // for locales without UTF-8
		screen.RegisterRuneFallback(r, "__--==##+.-~"[i:i+1])
	}
	screen.EnablePaste()
	t := &terminal{Screen: screen, tty: tty, events: make(chan tcell.Event, 64), colour: colour && screen.Colors() > 0}
	go screen.ChannelEvents(t.events, nil)
	return t, nil
}

func (t *terminal) close() {
	t.restore()
	t.Fini()
	for range t.events { // wait for ChannelEvents to return
	}
}

// restore restores the terminal's original state and discards pending input.
func (t *terminal) restore() error {
	done := make(chan error)
	go func() { done <- t.tty.muted(t.Suspend) }()
	for {
		select {
		case <-t.events:
		case err := <-done:
			return err
		}
	}
}

// look converts a style to a tcell style. It uses the terminal's own palette, which suits its
// background.
func (t *terminal) look(st style) tcell.Style {
	look := tcell.StyleDefault.Bold(st == bold || st == bad).Reverse(st == selected)
	if !t.colour {
		return look
	}
	colours := [selected + 1]tcell.Color{good: tcell.ColorGreen, warn: tcell.ColorOlive, bad: tcell.ColorMaroon, accent: tcell.ColorTeal}
	return look.Dim(st == dim).Foreground(colours[st])
}

func (t *terminal) draw(frame []line) {
	for y, l := range frame {
		x := 0
		for i, s := range l {
			t.PutStrStyled(x, y, s.text, t.look(s.style))
			x += l[i : i+1].width()
		}
	}
	t.Show()
}

func (t *terminal) handle(s *state, event tcell.Event) (call, error) {
	pause := event.When().Sub(t.lastEvent)
	t.lastEvent = event.When()
	switch e := event.(type) {
	case *tcell.EventError:
		return nil, fmt.Errorf("read the terminal: %w", e)
	case *tcell.EventPaste:
		t.pasting = e.Start()
		if e.End() {
			s.paste(string(t.pasted))
			t.pasted = nil
		}
	case *tcell.EventKey:
		switch key := keyOf(e); {
		case t.pasting && (key != keyInterrupt || pause < time.Second): // Ctrl-C exits a paste whose end marker was lost
			t.collect(e)
		case e.Key() == tcell.KeyCtrlL:
			t.Sync()
		case e.Key() == tcell.KeyCtrlZ:
			return nil, t.suspend()
		case key != 0:
			return s.press(key), nil
		}
	}
	return nil, nil
}

func (t *terminal) collect(e *tcell.EventKey) {
	switch {
	case len(t.pasted) > 2*maxTyped: // already long enough to be rejected
	case e.Key() == tcell.KeyRune:
		t.pasted = utf8.AppendRune(t.pasted, e.Rune())
	case e.Key() == tcell.KeyTab:
		t.pasted = append(t.pasted, '\t')
	case keyOf(e) == keyEnter:
		t.pasted = append(t.pasted, '\n')
	}
}

// suspend returns the terminal to the shell until the job is resumed.
func (t *terminal) suspend() error {
	continued := make(chan os.Signal, 1)
	signal.Notify(continued, syscall.SIGCONT)
	defer signal.Stop(continued)
	if err := t.restore(); err != nil {
		return err
	}
	syscall.Kill(0, syscall.SIGTSTP) // stop the whole process group, as the terminal would
	select {
	case <-continued:
	case <-time.After(time.Second): // without job control, the signal is ignored
	}
	return t.Resume()
}

// keyOf converts an event to a key. It returns 0 for unused keys.
func keyOf(e *tcell.EventKey) rune {
	if e.Key() == tcell.KeyRune {
		if e.Modifiers()&^tcell.ModShift == tcell.ModAlt { // Escape quickly followed by a letter arrives as Alt
			return keyEscape
		}
		return when(e.Modifiers()&^tcell.ModShift == 0, e.Rune())
	}
	return map[tcell.Key]rune{
		tcell.KeyEnter: keyEnter, tcell.KeyCtrlJ: keyEnter, tcell.KeyEscape: keyEscape, tcell.KeyTab: keyTab, tcell.KeyBacktab: keyTab,
		tcell.KeyBackspace: keyBackspace, tcell.KeyBackspace2: keyBackspace, tcell.KeyCtrlU: keyClear, tcell.KeyCtrlW: keyClear,
		tcell.KeyUp: keyUp, tcell.KeyDown: keyDown, tcell.KeyCtrlP: keyUp, tcell.KeyCtrlN: keyDown, tcell.KeyLeft: keyLeft, tcell.KeyRight: keyRight,
		tcell.KeyPgUp: keyPageUp, tcell.KeyPgDn: keyPageDown, tcell.KeyHome: keyHome, tcell.KeyEnd: keyEnd, tcell.KeyCtrlC: keyInterrupt,
	}[e.Key()]
}

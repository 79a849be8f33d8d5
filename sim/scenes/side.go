package main

import (
	"bufio"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"

	"roost/sim/scenes/play"
	"roost/sim/scenes/scene"
)

// request and reply are the lines of JSON between this program and a player, which is this program of
// some commit with the flag -serve.
type request struct {
	Run      play.Run
	Timeline bool
	Promises bool // check them, instead of measuring figures
}

type reply struct {
	Figures    play.Figures
	Violations []play.Violation
	Timeline   string
}

func serveRuns(in io.Reader, out io.Writer) error {
	for d := json.NewDecoder(in); d.More(); {
		var r request
		if err := d.Decode(&r); err != nil {
			return err
		}
		var text strings.Builder
		var timeline io.Writer
		if r.Timeline {
			timeline = &text
		}
		var result reply
		var err error
		if r.Promises {
			result.Violations, err = play.Check(r.Run, timeline)
		} else {
			result.Figures, err = play.Play(r.Run, timeline)
		}
		result.Timeline = text.String()
		if err != nil {
			return err
		}
		if err := json.NewEncoder(out).Encode(result); err != nil {
			return err
		}
	}
	return nil
}

// side plays scenes with one program. Its methods may be called concurrently.
type side struct {
	name    string
	binary  string
	program play.Program
	jitter  uint64

	mu    sync.Mutex // guards the fields below
	idle  []*player
	known map[string]play.Figures // by the digest of the run
	cache *os.File
}

type player struct {
	cmd *exec.Cmd
	in  io.WriteCloser
	out *json.Decoder
}

// cached is a line of a cache file.
type cached struct {
	Run     string
	Figures play.Figures
}

// openCache loads the figures that the same binary has given before.
func (s *side) openCache(dir string) error {
	binary, err := os.ReadFile(s.binary)
	if err != nil {
		return err
	}
	s.cache, err = os.OpenFile(filepath.Join(dir, fmt.Sprintf("%.12x", sha256.Sum256(binary))), os.O_RDWR|os.O_APPEND|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	s.known = map[string]play.Figures{}
	lines := bufio.NewScanner(s.cache)
	for lines.Scan() {
		if c := (cached{}); json.Unmarshal(lines.Bytes(), &c) == nil { // an interrupted write may have damaged it
			s.known[c.Run] = c.Figures
		}
	}
	return lines.Err()
}

func (s *side) runOf(sc scene.Scene, seed uint64) play.Run {
	return play.Run{Scene: sc, Program: s.program, Seed: seed, Jitter: s.jitter}
}

func (s *side) figures(sc scene.Scene, seed uint64) (play.Figures, error) {
	run := s.runOf(sc, seed)
	digest := fmt.Sprintf("%.12x", sha256.Sum256(fmt.Append(nil, run)))
	s.mu.Lock()
	f, ok := s.known[digest]
	s.mu.Unlock()
	if ok {
		return f, nil
	}
	r, err := s.ask(request{Run: run})
	if err != nil {
		return f, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.known[digest] = r.Figures
	return r.Figures, json.NewEncoder(s.cache).Encode(cached{digest, r.Figures})
}

func (s *side) ask(q request) (r reply, _ error) {
	p, err := s.takePlayer()
	if err != nil {
		return r, err
	}
	if err = json.NewEncoder(p.in).Encode(q); err == nil {
		err = p.out.Decode(&r)
	}
	if err != nil {
		return r, fmt.Errorf("play scene %d with seed %d on %s: %w", q.Run.Scene.ID, q.Run.Seed, s.name, errors.Join(err, p.stop()))
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.idle = append(s.idle, p)
	return r, nil
}

func (s *side) takePlayer() (*player, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if last := len(s.idle) - 1; last >= 0 {
		p := s.idle[last]
		s.idle = s.idle[:last]
		return p, nil
	}
	cmd := exec.Command(s.binary, "-serve")
	cmd.Env = append(os.Environ(), "GOMAXPROCS=1") // there is a player for each core
	cmd.Stderr = os.Stderr
	in, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	return &player{cmd, in, json.NewDecoder(out)}, cmd.Start()
}

func (p *player) stop() error { return errors.Join(p.in.Close(), p.cmd.Wait()) }

func (s *side) close() {
	for _, p := range s.idle {
		p.stop()
	}
	s.cache.Close()
}

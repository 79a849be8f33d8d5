package cli

import (
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"github.com/spf13/cobra"
)

// eraseLine clears the terminal's current line.
const eraseLine = "\r\x1b[K"

// showProgress makes a command count the seconds on its standard error until it prints something, if that is a terminal.
// The caller must call the result once the command has ended.
func showProgress(root *cobra.Command, args []string) (stop func()) {
	cmd, _, err := root.Find(args)
	if err != nil || !isScreen(root.ErrOrStderr()) || isSilentByDesign(cmd) {
		return func() {}
	}
	stop = countSeconds(root.ErrOrStderr(), cmd.CommandPath())
	root.SetOut(interrupting{root.OutOrStdout(), stop})
	root.SetErr(interrupting{root.ErrOrStderr(), stop})
	if isScreen(os.Stdin) {
		root.SetIn(typedInput{os.Stdin, stop})
	}
	return stop
}

// isSilentByDesign reports whether a command runs until it is stopped, or may do so.
func isSilentByDesign(cmd *cobra.Command) bool {
	return cmd.GroupID == "run" || cmd.Name() == "top" || cmd.Flags().Lookup("follow") != nil
}

// countSeconds writes a line to a terminal, and rewrites it every second. Its result erases the line, and may be called repeatedly.
func countSeconds(screen io.Writer, what string) (stop func()) {
	done := make(chan struct{})
	var counter sync.WaitGroup
	counter.Go(func() {
		tick := time.NewTicker(time.Second)
		defer tick.Stop()
		for seconds := 0; ; seconds++ {
			select {
			case <-tick.C:
				fmt.Fprintf(screen, "%s%s: working for %d s", eraseLine, what, seconds+1)
			case <-done:
				if seconds > 0 {
					io.WriteString(screen, eraseLine)
				}
				return
			}
		}
	})
	return sync.OnceFunc(func() {
		close(done)
		counter.Wait()
	})
}

// interrupting stops the count before it writes.
type interrupting struct {
	to   io.Writer
	stop func()
}

func (w interrupting) Write(b []byte) (int, error) {
	w.stop()
	return w.to.Write(b)
}

// typedInput stops the count when the command waits for the user.
type typedInput struct {
	from io.Reader
	stop func()
}

func (r typedInput) Read(b []byte) (int, error) {
	r.stop()
	return r.from.Read(b)
}

// fileOf returns the file to which a command's output goes, if it is one.
func fileOf(w io.Writer) (*os.File, bool) {
	if wrapped, ok := w.(interrupting); ok {
		w = wrapped.to
	}
	f, ok := w.(*os.File)
	return f, ok
}

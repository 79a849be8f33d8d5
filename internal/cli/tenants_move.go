package cli

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"roost/internal/admin/api"
	"roost/internal/admin/client"
	"roost/internal/admin/problems"
	"roost/internal/core"
	"roost/internal/format/human"
	"roost/internal/plan/tenants"
	"roost/internal/serve/tenantfile"
)

// This file carries out the steps that a tenants.Move decides.

const (
	// askDuringMoveEvery is short, because the tenant's requests wait meanwhile.
	askDuringMoveEvery = 20 * time.Millisecond
	// reportWaitAfter is how long a step may take before the command prints what it waits for.
	reportWaitAfter = 2 * time.Second
	// appendAgainAfter is the pause before the last line of a move is appended again, after that has failed.
	appendAgainAfter = time.Second
)

// tenantMover holds what the moves of one command share.
type tenantMover struct {
	addLine string
	limit   time.Duration
	script  []string // nil for a removal

	client   *client.Client
	pools    []core.PoolStatus // those that read the file
	isRemote bool              // the balancer's file may be on another machine
	progress io.Writer         // also gets the output of the script
}

func (m *tenantMover) register(cmd *cobra.Command) {
	cmd.Flags().StringVar(&m.addLine, "add-line", "", "shell command that appends its standard input to the file of every balancer; needed with several")
	cmd.Flags().DurationVar(&m.limit, "for", 20*time.Second, "how long each step may take, apart from the script; that includes the wait for open requests")
}

// movedTenant is the result of a move or a removal.
type movedTenant struct {
	Tenant       string      `json:"tenant"`
	From         core.NodeID `json:"from,omitempty"` // "" if nothing had to be done
	To           core.NodeID `json:"to"`
	PauseSeconds float64     `json:"pause_seconds,omitempty"` // 0 if an earlier run has held the tenant
}

func (t *movedTenant) String() string {
	pause := time.Duration(t.PauseSeconds * float64(time.Second)).Round(10 * time.Millisecond)
	switch {
	case t.To == core.RemovedNode && t.From == "":
		return fmt.Sprintf("%q is not listed, or was removed earlier", t.Tenant)
	case t.To == core.RemovedNode:
		return fmt.Sprintf("%q is removed; its data on %s may be deleted", t.Tenant, t.From)
	case t.From == "":
		return fmt.Sprintf("%q is on %s already", t.Tenant, t.To)
	case t.PauseSeconds == 0:
		return fmt.Sprintf("%q has moved from %s to %s; it was held since an earlier run", t.Tenant, t.From, t.To)
	}
	return fmt.Sprintf("%q has moved from %s to %s, with a pause of %v", t.Tenant, t.From, t.To, pause)
}

// run moves tenants to a node, or removes them, and stops at the first failure.
func (m *tenantMover) run(cmd *cobra.Command, o *online, c *client.Client, pools []core.PoolStatus, names []string, to core.NodeID) error {
	// Neither a lost terminal, a closed pipe nor a second signal may leave a tenant held. timeout(1) always sends two.
	ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGPIPE)
	defer stop()
	m.client = c
	m.pools = pools
	m.isRemote = c.IsOverTCP()
	m.progress = cmd.ErrOrStderr()
	if m.script != nil {
		if _, err := exec.LookPath(m.script[0]); err != nil {
			return usage("cannot run the script: %w", err)
		}
	}
	results := []*movedTenant{}
	var err error
	for i, name := range names {
		move := &tenantMove{tenantMover: m, Move: tenants.Move{To: to}, name: name}
		if len(names) > 1 {
			move.prefix = fmt.Sprintf("[%d/%d] ", i+1, len(names))
		}
		if err = move.run(ctx); err != nil {
			break
		}
		results = append(results, &move.result)
		if o.output != "json" {
			fmt.Fprintln(cmd.OutOrStdout(), move.prefix+clean(move.result.String()))
		}
	}
	if o.output == "json" {
		return errors.Join(err, asJSON(cmd.OutOrStdout(), results))
	}
	return err
}

// tenantMove is the move or the removal of one tenant.
type tenantMove struct {
	*tenantMover
	tenants.Move
	name, prefix string
	result       movedTenant

	journal *moveJournal
	last    *api.TenantHold // the last answer of the balancer
	askErr  error           // why the last question had none

	stepAt, appendedAt, heldAt time.Time
	appendErr                  error // of the last line
	cause                      error // why the move is called off
	reported                   string
	mayBeLocked                bool // a script may have left the old copy locked
}

func (t *tenantMove) printf(format string, args ...any) {
	fmt.Fprintln(t.progress, t.prefix+clean(fmt.Sprintf("%q: ", t.result.Tenant)+fmt.Sprintf(format, args...)))
}

// run returns nil once the tenant is in its new state on all balancers. A signal ends ctx.
func (t *tenantMove) run(ctx context.Context) (err error) {
	if t.last, err = t.client.Hold(ctx, t.pools[0].ID, t.name); err != nil {
		return err
	}
	if t.last.Column == "" {
		return errors.New("the balancer runs an older release than this command; run 'roost upgrade' first")
	}
	t.result = movedTenant{Tenant: t.last.Tenant, To: t.To}
	if err := t.checkAddLine(); err != nil {
		return err
	}
	if err := t.checkTarget(ctx); err != nil {
		return err
	}
	pool := slices.MinFunc(t.pools, func(a, b core.PoolStatus) int { return cmp.Compare(a.ID, b.ID) }).ID
	t.journal, err = openMoveJournal(ctx, pool, t.last.Tenant, func() { t.printf("waiting for another run of this command, or for its script") })
	if err != nil {
		return err
	}
	defer func() { t.journal.close(t.Journal, err == nil) }()
	t.Journal = t.journal.last
	t.mayBeLocked = t.Hold != "" && t.End != t.To
	t.stepAt = time.Now()
	for isOver := false; !isOver; {
		isOver, err = t.step(ctx)
	}
	if hasMoved := t.result.From != "" && (err == nil || t.End == t.To); t.mayBeLocked && !hasMoved && t.last.Node != "" {
		t.printf("a script may have left its copy on %s locked; repeat the move, or unlock that copy", t.last.Node)
	}
	return err
}

// checkTarget gets the present nodes, and fails if the new shard would refuse the tenant.
func (t *tenantMove) checkTarget(ctx context.Context) (err error) {
	if t.script == nil || t.last.Node == t.To {
		return nil
	}
	if t.pools, err = poolsOfTenantsFile(ctx, t.client, t.pools[0].ID); err != nil {
		return err
	}
	for i := range t.pools {
		p := &t.pools[i]
		n := findNode(p, t.To)
		if n == nil {
			return fmt.Errorf("pool %s has no node %q", p.ID, t.To)
		}
		switch state := problems.State(n); state {
		case api.StateUnhealthy, api.StateDraining, api.StateDown, api.StateNotReady:
			return fmt.Errorf("node %s of pool %s is %s, so it would refuse the tenant", t.To, p.ID, state)
		}
	}
	return nil
}

func (t *tenantMove) checkAddLine() error {
	switch {
	case t.addLine != "":
		return nil
	case t.last.Balancers > 1:
		return usage("the cluster has %d balancers, so give --add-line a command that appends its input to the file of each", t.last.Balancers)
	case t.isRemote:
		return usage("the balancer's file may be on another machine, so run this command there, or give --add-line a command that appends its input to that file")
	}
	return nil
}

// step asks the balancers, and takes one step.
func (t *tenantMove) step(ctx context.Context) (isOver bool, err error) {
	if ctx.Err() != nil {
		t.giveUp(errors.New("the command was interrupted"))
	}
	answer, err := t.client.Hold(context.WithoutCancel(ctx), t.pools[0].ID, t.name)
	t.askErr = err
	if err != nil {
		return t.wait()
	}
	t.last = answer
	view := tenants.View{Place: tenants.Place{Node: answer.Node, IsHeld: answer.HasHold, Hold: answer.Hold}, IsAgreed: len(answer.Doubts) == 0, IsQuiet: answer.Held}
	switch t.Next(view, strings.ToLower(rand.Text()[:10])) {
	case tenants.Append:
		return t.appendLine()
	case tenants.Copy:
		t.copy(ctx)
	case tenants.Done:
		if !t.heldAt.IsZero() {
			t.result.PauseSeconds = time.Since(t.heldAt).Seconds()
		}
		return true, nil
	case tenants.CalledOff:
		cause := cmp.Or(t.cause, errors.New("another line has ended its hold"))
		return true, fmt.Errorf("%q stays on %s, because %w", answer.Tenant, cmp.Or(answer.Node, "no node"), cause)
	case tenants.HeldByOther:
		return true, fmt.Errorf("%q has another hold; if no move is running, unlock its old copy, and end the hold with the line %s", answer.Tenant,
			tenantfile.AppendLine(nil, answer.Column, answer.Node, answer.Hold))
	case tenants.Unknown:
		return true, fmt.Errorf("%q is not listed; check its spelling, or sign it up with a line", answer.Tenant)
	case tenants.Wait:
		return t.wait()
	}
	return false, nil
}

func (t *tenantMove) giveUp(cause error) {
	if t.cause == nil {
		t.cause = cause
		t.stepAt = time.Now()
		t.GiveUp()
	}
}

func (t *tenantMove) line() []byte {
	return tenantfile.AppendLine(nil, t.last.Column, t.Node(), t.Hold)
}

// appendLine stores the journal, and appends the line for it.
func (t *tenantMove) appendLine() (isOver bool, err error) {
	if err := t.journal.store(t.Journal); err != nil {
		return true, err
	}
	if t.End == "" && !t.last.HasHold {
		t.heldAt = time.Now()
		t.printf("holding it")
	}
	t.appendErr = nil
	if t.End == "" && t.last.OnlyPinned { // otherwise the lines of the move would count only as long as the pin stays
		t.appendErr = t.send(tenantfile.AppendLine(nil, t.last.Column, t.last.Node, ""))
	}
	if t.appendErr == nil {
		t.appendErr = t.send(t.line())
	}
	t.stepAt = time.Now()
	if t.appendErr != nil && t.End == "" {
		t.giveUp(t.appendErr)
	}
	return false, nil
}

// send appends a line to the file of every balancer.
func (t *tenantMove) send(line []byte) (err error) {
	text := string(line) + "\n"
	if t.addLine == "" {
		err = tenantfile.Append(tenantsFileOf(&t.pools[0]), []byte(text))
	} else {
		err = t.runAddLine(text)
	}
	t.appendedAt = time.Now()
	if err != nil {
		return fmt.Errorf("appending the line %s has failed: %w", line, err)
	}
	return nil
}

func (t *tenantMove) runAddLine(text string) error {
	cmd := t.command("sh", "-c", t.addLine)
	cmd.Stdin = strings.NewReader(text)
	if err := cmd.Start(); err != nil {
		return err
	}
	limit := time.AfterFunc(t.limit, func() { syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) })
	err := cmd.Wait()
	if isLate := !limit.Stop(); isLate && err != nil {
		return fmt.Errorf("--add-line has not ended within %v", t.limit)
	}
	return err
}

// command returns a program that inherits the journal's lock, so that a later run waits for it. It has a session of its own,
// so that it neither stops at a prompt nor gets a signal from the terminal in the middle of its work.
func (t *tenantMove) command(name string, args ...string) *exec.Cmd {
	cmd := exec.Command(name, args...)
	cmd.Stdout = t.progress
	cmd.Stderr = t.progress
	cmd.ExtraFiles = []*os.File{t.journal.file}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	return cmd
}

// wait pauses before the next question. After the limit, it calls the move off, or ends the command if that is impossible.
func (t *tenantMove) wait() (isOver bool, err error) {
	waited := time.Since(t.stepAt)
	awaited := t.awaited()
	isHolding := t.Hold != "" && t.End == ""
	switch {
	case waited >= t.limit && isHolding && t.cause == nil:
		t.giveUp(errors.New(awaited))
		return false, nil
	case waited >= t.limit, t.cause != nil && t.Hold == "":
		return true, t.timeoutError(awaited)
	case t.appendErr != nil && t.End != "" && time.Since(t.appendedAt) >= appendAgainAfter:
		t.appendErr = t.send(t.line())
	case waited >= reportWaitAfter && awaited != t.reported:
		t.reported = awaited
		t.printf("waiting, because %s", awaited)
	}
	time.Sleep(min(askDuringMoveEvery+waited/10, askForHoldEvery))
	return false, nil
}

// awaited returns why the move cannot go on.
func (t *tenantMove) awaited() string {
	switch {
	case t.askErr != nil:
		return t.askErr.Error()
	case t.appendErr != nil:
		return t.appendErr.Error()
	case t.Hold != "" && (t.last.Hold == t.Hold) == (t.End != ""):
		return fmt.Sprintf("this balancer has not accepted the line %s", t.line())
	case len(t.last.Doubts) > 0:
		return strings.Join(t.last.Doubts, "; ")
	}
	return strings.Join(t.last.Obstacles, "; ")
}

func (t *tenantMove) timeoutError(awaited string) error {
	tenant := t.result.Tenant
	switch {
	case t.Hold == "":
		return fmt.Errorf("%q was not held, because %s", tenant, clean(awaited))
	case t.End == t.To:
		return fmt.Errorf("the last line for %q may not have reached all balancers: %s; run this command again to finish", tenant, clean(awaited))
	case t.End != "" && t.askErr == nil && t.last.Hold != t.Hold:
		return fmt.Errorf("%q stays on %s, because %w; not all balancers have confirmed that", tenant, t.End, cmp.Or(t.cause, errors.New(clean(awaited))))
	}
	return fmt.Errorf("%q has not moved: %s; run this command again, because its hold may apply now or arrive later", tenant, clean(awaited))
}

// copy runs the script, and decides the end of the hold.
func (t *tenantMove) copy(ctx context.Context) {
	from := t.last.Node
	if t.script != nil {
		t.printf("held by %s after %v; copying it from %s to %s", human.Count(t.last.Balancers, "balancer"),
			time.Since(cmp.Or(t.heldAt, t.stepAt)).Round(10*time.Millisecond), from, t.To)
		if err := t.runScript(ctx); err != nil {
			t.giveUp(err)
			return
		}
	}
	t.mayBeLocked = t.mayBeLocked || t.script != nil
	t.result.From = from
	t.Copied()
	t.stepAt = time.Now()
}

// watchHoldEvery is how often the command checks that its hold still applies while the script runs.
const watchHoldEvery = 500 * time.Millisecond

// runScript returns nil if the script succeeds. It stops the script at a signal, or if a line ends the hold.
func (t *tenantMove) runScript(ctx context.Context) error {
	cmd := t.command(t.script[0], t.script[1:]...)
	cmd.Env = append(os.Environ(), "ROOST_TENANT="+t.last.Tenant, "ROOST_HOLD="+t.Hold, "ROOST_FROM="+string(t.last.Node), "ROOST_TO="+string(t.To),
		"ROOST_FROM_ADDRESS="+t.addressOf(t.last.Node), "ROOST_TO_ADDRESS="+t.addressOf(t.To))
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("the script cannot be started: %w", err)
	}
	terminate := func() { syscall.Kill(-cmd.Process.Pid, syscall.SIGTERM) }
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	var cause error
	for watch := time.Tick(watchHoldEvery); cause == nil; {
		select {
		case err := <-ended:
			if err != nil {
				terminate() // the programs that it has left running
				t.mayBeLocked = t.mayBeLocked || !isOwnFailure(err)
				return fmt.Errorf("the script has failed: %w", err)
			}
			return nil
		case <-ctx.Done():
			cause = errors.New("the command was interrupted")
		case <-watch:
			if now, err := t.client.Hold(ctx, t.pools[0].ID, t.name); err == nil && now.Hold != t.Hold && now.Node != "" {
				cause = errors.New("another line has ended its hold")
			}
		}
	}
	t.printf("stopping the script, because %v", cause)
	terminate()
	// Status 0 now does not mean that the copy is complete. But it may be, and then the script has not undone its lock.
	t.mayBeLocked = t.mayBeLocked || !isOwnFailure(<-ended)
	return cause
}

// isOwnFailure reports whether a script has ended with a status of its own other than 0, so that it could undo its lock.
func isOwnFailure(err error) bool {
	exit, ok := errors.AsType[*exec.ExitError](err)
	return ok && exit.Exited()
}

func (t *tenantMove) addressOf(id core.NodeID) string {
	if n := findNode(&t.pools[0], id); n != nil {
		return n.Address
	}
	return ""
}

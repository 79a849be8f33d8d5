// Fleet measures how the cost of a Roost cluster grows with the number of MQTT devices. For each
// fleet size it starts mosquitto brokers, balancers and clients in a new network namespace,
// connects the devices, and then adds a broker, drains one and kills one. It prints a table, and
// fails if memory, recovery time or gossip grew faster than the fleet. The pool has
// moves: when_needed, so the join starts a rebalance.
//
// All sizes use the numbers of processes that the largest needs under the descriptor limit.
// Each group of devices is spread over all balancers. A step lasts until the devices report that all
// are connected and every group is on one broker. Memory is the balancers' anonymous resident memory
// above idle. Gossip is the traffic that one balancer sends, with headers, as nftables counts it.
//
// The benchmark needs Linux, mosquitto, nft, ip, and either root or unprivileged user namespaces.
// docs/benchmarks.md has the results.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// options holds the command line.
type options struct {
	Sizes     []int // numbers of devices, ascending
	GroupSize int
	Roost     string
	Moves     string
	Ramp      int
	Timeout   time.Duration
	Keep      bool
}

// roleVariable is set in the environment of the child processes that run this program again.
const roleVariable = "ROOST_FLEET_ROLE"

func main() {
	// A child is killed when the thread that started it exits, so all children are started from the
	// main thread.
	runtime.LockOSThread()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := command(ctx)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "fleet:", err)
		os.Exit(1)
	}
}

func command(ctx context.Context) error {
	if role := os.Getenv(roleVariable); role != "" {
		return runRole(ctx, role, os.Args[1])
	}
	var o options
	sizes := flag.String("devices", "10000,100000", "fleet sizes, separated by commas")
	flag.IntVar(&o.GroupSize, "group-size", 20, "devices in each group")
	flag.StringVar(&o.Roost, "roost", "bin/roost", "path of the roost binary")
	flag.StringVar(&o.Moves, "moves", "rate: 500/s", "settings for the pool's moves block besides 'when: needed', such as 'rate: 500/s, per_minute: 50%'")
	flag.IntVar(&o.Ramp, "ramp", 2500, "most devices that connect for the first time in a second")
	flag.DurationVar(&o.Timeout, "timeout", 3*time.Minute, "time limit of each step")
	flag.BoolVar(&o.Keep, "keep", false, "keep configurations and logs after a successful run too")
	flag.Parse()
	if flag.NArg() > 0 {
		return fmt.Errorf("unexpected argument %q", flag.Arg(0))
	}
	if o.GroupSize < 1 || o.Ramp < 1 || o.Timeout <= 0 {
		return errors.New("-group-size, -ramp and -timeout must be positive")
	}
	for text := range strings.SplitSeq(*sizes, ",") {
		n, err := strconv.Atoi(strings.TrimSpace(text))
		if err != nil || n < 1 || n%o.GroupSize != 0 {
			return fmt.Errorf("-devices: %q is not a positive multiple of the group size %d", text, o.GroupSize)
		}
		o.Sizes = append(o.Sizes, n)
	}
	slices.Sort(o.Sizes)
	o.Sizes = slices.Compact(o.Sizes)
	return compareSizes(ctx, o)
}

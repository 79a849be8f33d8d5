package basicauth

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

// flood starts n checks with different wrong passwords from each of the clients 1 to clients.
func (f *fixture) flood(clients, n int) (results []<-chan Result) {
	for client := 1; client <= clients; client++ {
		for i := range n {
			results = append(results, f.start(client, fmt.Sprint("ann:guess", i)))
		}
	}
	return results
}

func countVerdicts(results []<-chan Result) map[Verdict]int {
	counts := map[Verdict]int{}
	for _, result := range results {
		counts[(<-result).Verdict]++
	}
	return counts
}

func TestFloodDelaysAnotherClientByOneTurn(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.expect(1, "ann:secret", Granted)
		f.flood(1, 10*maxClientJobs)
		f.expect(1, "bob:other", Busy)
		if got, _ := f.Known(f.request(1, "ann:secret")); got.Verdict != Granted {
			t.Errorf("Known for a cached user at the flooding address = %+v, want Granted", got)
		}
		before := f.hashes()
		f.expect(0, "bob:other", Granted)
		if n := f.hashes() - before; n > 4 { // the running hash, one for the flood, the client's own, and the next
			t.Errorf("the other client waited for %d hashes, want at most 4", n)
		}
	})
}

func TestFullQueueMakesRoomForANewClient(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		results := f.flood(maxJobs/maxClientJobs+2, maxClientJobs)
		synctest.Wait()
		if n := len(f.queue.jobs); n != maxJobs {
			t.Fatalf("the queue has %d jobs, want %d", n, maxJobs)
		}
		f.expect(0, "bob:other", Granted)
		if counts := countVerdicts(results); counts[Wrong]+counts[Busy] != len(results) {
			t.Errorf("verdict counts of the flood = %v, want only Wrong and Busy", counts)
		}
		synctest.Wait()
		if q := f.queue; len(q.jobs)+len(q.byClient)+len(q.turns)+q.waiting != 0 {
			t.Errorf("the queue still has %d jobs, %d clients, %d turns and %d requests, want it empty", len(q.jobs), len(q.byClient), len(q.turns), q.waiting)
		}
	})
}

func TestWrongPasswordsHaveLimitedHashTimeAndWait(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		began := time.Now()
		counts := countVerdicts(f.flood(2*maxJobs, 1))
		took := time.Since(began)
		if took > maxWait+2*failureShare*hashTime {
			t.Errorf("the last result came after %v, want at most %v", took, maxWait+2*failureShare*hashTime)
		}
		if spent := time.Duration(counts[Wrong]) * hashTime; spent < failureBurst || spent > failureBurst+took/failureShare+hashTime {
			t.Errorf("hashing wrong passwords took %v of %v, want %v to %v", spent, took, failureBurst, failureBurst+took/failureShare+hashTime)
		}
	})
}

func TestRequestsThatShareAJobAreLimited(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		var results []<-chan Result
		for range maxWaiters + 5 {
			results = append(results, f.start(1, "ann:guess"))
		}
		if counts := countVerdicts(results); counts[Wrong] != maxWaiters || counts[Busy] != 5 {
			t.Errorf("got %d Wrong and %d Busy verdicts, want %d and 5", counts[Wrong], counts[Busy], maxWaiters)
		}
	})
}

func TestStoppingEndsAllChecks(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		results := f.flood(2, 5)
		synctest.Wait()
		f.stop()
		if counts := countVerdicts(results); counts[Wrong] != 1 || counts[Busy] != 9 {
			t.Errorf("after stopping the checker: %d Wrong and %d Busy verdicts, want 1 and 9", counts[Wrong], counts[Busy])
		}
		f.expect(3, "ann:secret", Busy)
	})
}

package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"net/http"
	"os"
	"runtime"
	"strconv"
	"testing"
	"time"
)

// tally is the length and CRC-32C of a body.
type tally struct {
	Bytes int64
	Sum   uint32
}

// bulk is a node that responds to an upload with its tally. For a GET it sends ?bytes=N bytes, chunked if ?chunked=1.
var bulk = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
	if r.Method == http.MethodGet {
		n, _ := strconv.ParseInt(r.URL.Query().Get("bytes"), 10, 64)
		if r.URL.Query().Get("chunked") == "" {
			w.Header().Set("Content-Length", fmt.Sprint(n))
		}
		p := &pattern{left: n, sum: crc32.New(castagnoli)}
		io.CopyBuffer(struct{ io.Writer }{w}, struct{ io.Reader }{p}, make([]byte, 256<<10))
		return
	}
	sum := crc32.New(castagnoli)
	n, err := io.CopyBuffer(sum, r.Body, make([]byte, 256<<10))
	if err != nil {
		panic(http.ErrAbortHandler)
	}
	json.NewEncoder(w).Encode(tally{n, sum.Sum32()})
})

// TestLargeBodiesStreamInConstantMemory uploads and downloads bodies, including one whose length exceeds 32 bits.
func TestLargeBodiesStreamInConstantMemory(t *testing.T) {
	b := serve(t, "--nodes", newNode(t, bulk))
	for _, c := range []struct {
		name    string
		h2c     bool
		chunked bool
		bytes   int64
		window  int64 // memory for the flow-control window of an upload
	}{
		{"5 GB by HTTP/1.1", false, false, 5_000_000_000, 0},
		{"256 MiB in chunks", false, true, 256 << 20, 0},
		{"256 MiB by HTTP/2", true, false, 256 << 20, streamWindowMemory},
	} {
		t.Run(c.name, func(t *testing.T) {
			client := newClient(t, c.h2c)
			t.Run("up", func(t *testing.T) {
				checkMemoryGrowth(t, b, c.bytes, maxGrowth+c.window, func(n int64) { upload(t, client, b.url("/bulk"), n, c.chunked) })
			})
			t.Run("down", func(t *testing.T) {
				checkMemoryGrowth(t, b, c.bytes, maxGrowth, func(n int64) { download(t, client, b.url("/bulk"), n, c.chunked) })
			})
		})
	}
}

func upload(t *testing.T, client *http.Client, url string, n int64, chunked bool) {
	t.Helper()
	p := &pattern{left: n, sum: crc32.New(castagnoli)}
	req, err := http.NewRequest(http.MethodPut, url, struct{ io.Reader }{p})
	if err != nil {
		t.Fatal(err)
	}
	if !chunked {
		req.ContentLength = n
	}
	resp, err := client.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	var got tally
	if err := json.NewDecoder(resp.Body).Decode(&got); err != nil || resp.StatusCode != http.StatusOK {
		t.Fatalf("upload: status %s, decoding error %v; want 200 and a tally", resp.Status, err)
	}
	if want := (tally{n, p.sum.Sum32()}); got != want {
		t.Errorf("the node got %+v, want %+v", got, want)
	}
}

func download(t *testing.T, client *http.Client, url string, n int64, chunked bool) {
	t.Helper()
	url += fmt.Sprintf("?bytes=%d", n)
	if chunked {
		url += "&chunked=1"
	}
	resp, err := client.Get(url)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if chunked == (resp.ContentLength >= 0) {
		t.Errorf("download: Content-Length = %d, want a chunked response: %v", resp.ContentLength, chunked)
	}
	got := crc32.New(castagnoli)
	m, err := io.CopyBuffer(got, resp.Body, make([]byte, 256<<10))
	if err != nil {
		t.Fatal(err)
	}
	want := &pattern{left: n, sum: crc32.New(castagnoli)}
	io.CopyBuffer(io.Discard, struct{ io.Reader }{want}, make([]byte, 256<<10))
	if m != n || got.Sum32() != want.sum.Sum32() {
		t.Errorf("downloaded %d bytes with CRC %x, want %d with %x", m, got.Sum32(), n, want.sum.Sum32())
	}
}

// maxGrowth limits the growth of the balancer's memory during a transfer of any size. It allows for buffers and
// uncollected garbage.
const maxGrowth = 20 << 20

// streamWindowMemory is the most that the window of a fast HTTP/2 upload adds. The window reaches 4 MiB. Its buffer grows by
// half, so 4 and 6 MiB are in use during the copy, and the garbage collector lets the heap reach twice that.
const streamWindowMemory = 2 * (4 + 6) << 20

// checkMemoryGrowth checks that a transfer of n bytes raises the balancer's peak resident memory by at most limit.
func checkMemoryGrowth(t *testing.T, b *balancer, n, limit int64, move func(n int64)) {
	t.Helper()
	move(8 << 20) // warms up buffers and pools
	before := b.resetPeak(t)
	begin := time.Now()
	move(n)
	took := time.Since(begin)
	t.Logf("%d bytes in %v, %.2f GB/s", n, took.Round(time.Millisecond), float64(n)/1e9/took.Seconds())
	if before == 0 {
		return
	}
	peak := b.memory(t, "VmHWM:")
	t.Logf("resident %d KiB before, peak %d KiB", before>>10, peak>>10)
	if peak-before > limit {
		t.Errorf("resident memory grew from %d to %d KiB, want growth of at most %d KiB", before>>10, peak>>10, limit>>10)
	}
}

// resetPeak resets the peak resident memory to the current value, and returns that value. It returns 0 if the system cannot reset it.
func (b *balancer) resetPeak(t *testing.T) int64 {
	t.Helper()
	if runtime.GOOS != "linux" {
		t.Log("SKIP: the peak of a process's memory is known on Linux only")
		return 0
	}
	err := os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", b.cmd.Process.Pid), []byte("5"), 0) // since Linux 4.0
	if errors.Is(err, os.ErrPermission) || errors.Is(err, os.ErrNotExist) {
		t.Log("SKIP: the peak of memory cannot be reset: ", err)
		return 0
	}
	if err != nil {
		t.Fatal(err)
	}
	return b.memory(t, "VmRSS:")
}

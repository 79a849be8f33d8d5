package e2e

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"image"
	"image/color"
	"image/draw"
	"image/png"
	"maps"
	"math"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
)

var picture = flag.String("picture", "", "the file to which BenchmarkReadmePicture writes the README's picture")

// BenchmarkReadmePicture takes the README's picture and reports its size. To replace the picture, best with the font Inter
// installed:
//
//	go test ./e2e -run '^$' -bench ReadmePicture -benchtime 1x -picture ../docs/top.png
func BenchmarkReadmePicture(b *testing.B) { benchmark(b, takeReadmePicture) }

func takeReadmePicture(t testing.TB) {
	const rate, width = 400, 1200
	var nodes []*process
	var listed, keys []string
	for i := range 12 {
		n := startProcess(t, fmt.Sprintf("node-%02d", i+1), "127.0.0.1:0")
		nodes = append(nodes, n)
		listed = append(listed, n.name+"="+n.addr)
	}
	keys = strings.Fields("shop/checkout photos/resize docs/search billing/invoice maps/tiles mail/render chat/history")
	for len(keys) < 1000 {
		keys = append(keys, fmt.Sprint("tenant-", len(keys)))
	}
	b := serve(t, "--nodes", strings.Join(listed, ","), "--key", "query:org", "--keeps", "cache")
	client := newClient(t, false)
	p := startChromium(t).newPage(t)
	p.call("Emulation.setDeviceMetricsOverride", cdp{"width": width, "height": 900, "deviceScaleFactor": 2, "mobile": false}, nil)
	p.call("Emulation.setScrollbarsHidden", cdp{"hidden": true}, nil)
	p.open(b.loginLink(t).URL)
	p.await(showsView)
	b.must(t, "keys", "pin", keys[0], "node-10")
	clients := make(chan struct{}, 4) // after a stall of the machine, a burst would overflow to other nodes
	l := startLoad(t, rate, func(_ context.Context, c *call) {
		clients <- struct{}{}
		defer func() { <-clients }()
		key := c.n / 2 % len(keys)
		if c.n%2 == 0 {
			key = int(math.Pow(float64(len(keys)), rand.Float64())) - 1 // a few keys are popular
		}
		do(client, "GET", b.url(fmt.Sprintf("/?org=%s&ms=%d", keys[key], 1+rand.IntN(2))), nil)
	})
	for range 12 { // fills the history of the charts
		l.begun(t, 10*rate)
	}
	nodes[5].kill()
	l.begun(t, 8*rate)
	p.awaitText("#headline", "node-06 .* is unhealthy.*moved")
	var height int
	p.eval(`document.getElementById("list").offsetTop`, &height)
	small := withPalette(t, p.capture(width, height-1))
	measure(t, "bytes", float64(len(small)), 150_000)
	if *picture != "" {
		if err := os.WriteFile(*picture, small, 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// withPalette makes a PNG smaller. It keeps the most frequent colours, and of the others those that differ enough.
func withPalette(t testing.TB, data []byte) []byte {
	whole, err := png.Decode(bytes.NewReader(data))
	if err != nil {
		t.Fatal(err)
	}
	bounds := whole.Bounds()
	pixels := map[color.Color]int{}
	for y := range bounds.Dy() {
		for x := range bounds.Dx() {
			pixels[whole.At(x, y)]++
		}
	}
	var palette color.Palette
	taken := map[[3]uint32]bool{}
	for i, c := range slices.SortedFunc(maps.Keys(pixels), func(a, b color.Color) int { return pixels[b] - pixels[a] }) {
		r, g, b, _ := c.RGBA()
		if rough := [3]uint32{r >> 12, g >> 12, b >> 12}; len(palette) < 256 && (i < 32 || !taken[rough]) {
			palette = append(palette, c)
			taken[rough] = true
		}
	}
	small := image.NewPaletted(bounds, palette)
	draw.Draw(small, bounds, whole, image.Point{}, draw.Src)
	var out bytes.Buffer
	if err := (&png.Encoder{CompressionLevel: png.BestCompression}).Encode(&out, small); err != nil {
		t.Fatal(err)
	}
	return out.Bytes()
}

package probe

import (
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"testing"

	"roost/internal/core"
)

// readOwnHeader reads a PROXY header of version 1, and reports whether it names the addresses of the connection.
func readOwnHeader(c net.Conn) bool {
	want := fmt.Sprintf("PROXY TCP4 127.0.0.1 127.0.0.1 %d %d\r\n", c.RemoteAddr().(*net.TCPAddr).Port, c.LocalAddr().(*net.TCPAddr).Port)
	got := make([]byte, len(want))
	io.ReadFull(c, got)
	return string(got) == want
}

func TestProbeSendsItsOwnPROXYHeader(t *testing.T) {
	const signature = "\r\n\r\n\x00\r\nQUIT\n"
	for version, read := range []func(net.Conn) bool{
		func(net.Conn) bool { return true },
		readOwnHeader,
		func(c net.Conn) bool {
			want := []byte(signature + "\x21\x11\x00\x0c\x7f\x00\x00\x01\x7f\x00\x00\x01")
			want = binary.BigEndian.AppendUint16(want, uint16(c.RemoteAddr().(*net.TCPAddr).Port))
			want = binary.BigEndian.AppendUint16(want, uint16(c.LocalAddr().(*net.TCPAddr).Port))
			got := make([]byte, len(want))
			io.ReadFull(c, got)
			return string(got) == string(want)
		},
	} {
		valid := make(chan bool, 2)
		addr := node(t, func(c net.Conn) {
			valid <- read(c)
			replies("HTTP/1.1 204 No Content\r\n\r\n")(c)
		})
		for _, kind := range []core.HealthKind{core.HealthHTTP, core.HealthTCP} {
			tg := httpTarget(addr)
			tg.Settings.Kind = kind
			tg.Settings.SendProxy = uint8(version)
			wantReason(t, tg, "ok")
			if version == 0 && kind == core.HealthTCP {
				continue // a check that sends nothing does not complete its connection
			}
			if !<-valid {
				t.Errorf("PROXY version %d: the header does not have the addresses of the connection", version)
			}
		}
	}
}

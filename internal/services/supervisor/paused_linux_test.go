package supervisor

import (
	"net"
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"roost/internal/core"
	"roost/internal/services/supervisor/protocol"
)

// A supervisor may be given a socket that it could not open itself, such as port 80. It then has no second socket for the clients that
// arrive while a program drains. Those clients retry their handshake a second later.
func TestRestartWithoutSecondSocketLosesNoRequest(t *testing.T) {
	t.Parallel()
	if os.Geteuid() != 0 {
		t.Skip("only root can hold back new connections")
	}
	h := newHost(t)
	files, address := openShared(t, 1)
	at, err := net.ResolveTCPAddr("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	inTheWay, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(inTheWay)
	share := func(on int) {
		if err := unix.SetsockoptInt(inTheWay, unix.SOL_SOCKET, unix.SO_REUSEPORT, on); err != nil {
			t.Fatal(err)
		}
	}
	share(1)
	if err := unix.Bind(inTheWay, &unix.SockaddrInet4{Port: at.Port, Addr: [4]byte(at.IP.To4())}); err != nil {
		t.Fatal(err)
	}
	share(0)
	if _, err := h.Apply(t.Context(), []core.Service{{ID: "shop", Command: goServer(), Port: 3000, Listeners: []string{address}}}, files); err != nil {
		t.Fatal(err)
	}
	protocol.CloseAll(files)
	stop := startLoad(t, 4, address)
	for i := range 3 {
		h.until("running", func(s protocol.Status) bool { return s.State == "running" && s.Starts > i })
		if err := h.Restart(t.Context(), "shop"); err != nil {
			t.Fatal(err)
		}
	}
	h.until("running", func(s protocol.Status) bool { return s.State == "running" && s.Starts > 3 })
	t.Log(stop(), "requests")
}

package probe

import (
	"bytes"
	"crypto/tls"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/format/pki/pkitest"
)

func mqttTarget(addr string) core.Target {
	return core.Target{Addr: addr, Settings: core.HealthSettings{Kind: core.HealthMQTT, Timeout: longTimeout}}
}

// answerConnect reads one short packet, and answers it.
func answerConnect(c net.Conn, answer string) (packet string) {
	head := make([]byte, 2)
	io.ReadFull(c, head)
	rest := make([]byte, head[1])
	io.ReadFull(c, rest)
	io.WriteString(c, answer)
	return string(head) + string(rest)
}

func TestAnyConnackPassesTheProbe(t *testing.T) {
	for answer, found := range map[string]string{
		"\x20\x02\x00\x00":     "ok",
		"\x20\x02\x00\x02":     "ok", // identifier rejected
		"\x20\x02\x00\x03":     "ok", // server unavailable
		"\x20\x02\x00\x05":     "ok", // not authorised
		"\x20\x03\x00\x84\x00": "ok", // version 5 only
		"\x20\x02":             "MQTT CONNECT: the node closed the connection",
		"HTTP/1.1 400":         "MQTT CONNECT: the response is not a CONNACK",
		"  hello":              "MQTT CONNECT: the response is not a CONNACK",
	} {
		wantReason(t, mqttTarget(node(t, func(c net.Conn) { answerConnect(c, answer); c.Close() })), found)
	}
}

func TestMQTTProbeSendsNoClientIDWithPROXYAndTLS(t *testing.T) {
	ca := pkitest.New(t, "ca")
	conf := &tls.Config{Certificates: []tls.Certificate{ca.Issue(t, nil, "127.0.0.1").Pair}}
	received := make(chan string, 2)
	tg := mqttTarget(node(t, func(c net.Conn) {
		defer c.Close()
		if !readOwnHeader(c) {
			t.Error("the probe's PROXY header does not have the addresses of its connection")
		}
		secure := tls.Server(c, conf)
		connect := answerConnect(secure, "\x20\x02\x00\x00")
		rest, _ := io.ReadAll(secure)
		received <- connect + string(rest)
	}))
	tg.Settings.SendProxy = 1
	tg.Settings.TLS = &core.NodeTLS{CA: ca.PEM}
	wantReason(t, tg, "ok")
	// Flags 0 request a persistent session, and the client ID is empty. This broker accepts that.
	want(t, "the probe's packets", <-received, "\x10\x0c\x00\x04MQTT\x04\x00\x00\x3c\x00\x00"+"\xe0\x00")
}

func TestMQTTProbeChoosesItsPacketForEachBroker(t *testing.T) {
	const accepts, refuses, closes, ignores, stalls = "\x20\x02\x00\x00", "\x20\x02\x00\x02", "", "-", "ignores, and then refuses"
	for name, c := range map[string]struct {
		withoutID, login string
		want             string // packets in four checks: W without an ID, L for a login, and ! after a failure
	}{
		"mosquitto":        {refuses, accepts, "WWWW"},
		"RabbitMQ":         {refuses, ignores, "WWWW"},
		"NanoMQ":           {accepts, accepts, "WLLL"},
		"MQTTnet":          {closes, refuses, "WLWLLL"},
		"a silent broker":  {ignores, accepts, "W!LW!L"},
		"a stalled broker": {stalls, refuses, "W!LWW"},
		"no broker":        {closes, closes, "WL!WL!WL!LW!"},
	} {
		packets := make(chan string, 20)
		var stalled atomic.Bool
		tg := mqttTarget(node(t, func(conn net.Conn) {
			defer conn.Close()
			kind := "W"
			answer := c.withoutID
			if packet := answerConnect(conn, ""); packet[9] == 2 && len(packet) == 14+23 { // a clean session, and an ID
				kind = "L"
				answer = c.login
			}
			if answer == stalls && stalled.Swap(true) {
				answer = refuses
			}
			if packets <- kind; answer == ignores || answer == stalls {
				io.Copy(io.Discard, conn)
			}
			io.WriteString(conn, answer)
		}))
		var last Dialect
		got := ""
		for n := range 4 {
			tg.Settings.Timeout = longTimeout
			if (n%2 == 0 && c.withoutID == ignores) || (n == 0 && c.withoutID == stalls) {
				tg.Settings.Timeout = time.Second
			}
			reason, _ := New(Options{}).Check(t.Context(), &tg, &last)
			for got += <-packets; len(packets) > 0; {
				got += <-packets
			}
			if reason != "" {
				got += "!"
			}
		}
		want(t, "the packets for "+name, got, c.want)
	}
}

func TestBrokerThatClosesOnBothPacketsRarelyGetsOneWithoutAnID(t *testing.T) {
	var d mqttDialect
	withoutID := 0
	for range 1_000_000 {
		if !d.logsIn {
			withoutID++
		}
		d.switchPacket(false)
	}
	if withoutID > 25 {
		t.Errorf("%d of a million packets have no ID, want at most 25", withoutID)
	}
	if d.switchPacket(true); d.logsIn {
		t.Error("a login that has timed out is repeated, want the packet without an ID")
	}
}

func FuzzAnswer(f *testing.F) {
	f.Add([]byte("\x20\x02\x00\x00"))
	f.Add([]byte(`{"memory": 0.98}`))
	f.Fuzz(func(t *testing.T, answer []byte) {
		broker := struct {
			io.Reader
			io.Writer
		}{bytes.NewReader(answer), io.Discard}
		if new(mqttDialect).check(broker) == nil && answer[0] != 0x20 {
			t.Errorf("the check accepted %q, which is not a CONNACK", answer)
		}
		if used := memoryOf(answer); !(used >= 0 && used <= 1) {
			t.Errorf("memoryOf(%q) = %v, want 0 to 1", answer, used)
		}
	})
}

package mqtt

import (
	"encoding/binary"
	"strings"
	"testing"
)

func text(s string) string   { return string(binary.BigEndian.AppendUint16(nil, uint16(len(s)))) + s }
func sized(s string) string  { return string(binary.AppendUvarint(nil, uint64(len(s)))) + s }
func packet(s string) string { return "\x10" + sized(s) }

const allProperties = "\x11\x00\x00\x00\x01\x15\x00\x01m\x16\x00\x01d\x17\x01\x19\x01\x21\x00\x14\x22\x00\x02\x27\x00\x00\x04\x00" +
	"\x26\x00\x01a\x00\x01b\x26\x00\x03org\x00\x04acme\x26\x00\x03org\x00\x01x"

func full() string {
	return packet(text("MQTT") + "\x05\xc6\x00\x3c" + sized(allProperties) + text("id") + sized("\x01\x01") + text("w/t") + text("bye") + text("u") + text("p"))
}

func valid() map[string]Connect {
	long := text(strings.Repeat("x", 20_000))
	return map[string]Connect{
		full(): {Version: V5, MaxPacket: 1024, ClientID: "id", WillTopic: "w/t", Username: "u", properties: allProperties},
		packet(text("MQTT") + "\x05\x42\x00\x00\x00" + text("") + text("p")):                         {Version: V5},
		packet(text("MQTT") + "\x04\xc6\x00\x00" + text("id") + text("w") + long + text("u") + long): {Version: V311, ClientID: "id", WillTopic: "w", Username: "u"},
		packet(text("MQTT") + "\x84\x00\x00\x00" + text("bridge")):                                   {Version: V311, ClientID: "bridge"},
		packet(text("MQIsdp") + "\x03\x82\x00\x00" + text("id") + text("u")):                         {Version: V31, ClientID: "id", Username: "u"},
		packet(text("MQIsdp") + "\x03\x82\x00\x00" + text("id")):                                     {Version: V31, ClientID: "id"},
	}
}

func TestConnectFieldsAreParsedInEachVersion(t *testing.T) {
	for in, want := range valid() {
		want.Size = len(in)
		if got, v := ReadConnect(in + "\xc0\x00"); v != Complete || got != want {
			t.Errorf("ReadConnect(%.40q) = %+v, %d; want %+v, Complete", in, got, v, want)
		}
		for n := range len(in) {
			if _, v := ReadConnect(in[:n]); v != More {
				t.Fatalf("ReadConnect of the first %d bytes of %.40q: verdict %d, want More", n, in, v)
			}
		}
	}
	if c, _ := ReadConnect(full()); c.UserProperty("org") != "acme" || c.UserProperty("Org") != "" {
		t.Errorf(`UserProperty("org") = %q and UserProperty("Org") = %q, want "acme" and ""`, c.UserProperty("org"), c.UserProperty("Org"))
	}
}

func TestNonConnectInputIsRejectedEarly(t *testing.T) {
	for _, in := range []string{"G", "\x11", "\x10\x00", "\x10\xff\xff\xff\xff", "\x10\x7f\x00\x05", "\x10\x7f" + text("MQTT") + "\x06",
		packet(text("MQTT")+"\x04\x80\x00\x00"+text("id")) + text("of the next packet"),
		packet(text("MQTT") + "\x05\x00\x00\x00" + sized("\x7f") + text("id")),
		packet(text("MQTT") + "\x05\x00\x00\x00" + sized("\x27\x00") + text("id")),
	} {
		if c, v := ReadConnect(in); v != Invalid || c.Username != "" {
			t.Errorf("ReadConnect(%q) = %+v, %d; want Invalid and no user name", in, c, v)
		}
	}
}

func stays[T comparable](early, late T) bool { return early == late || early == *new(T) }

func FuzzEverySplitAgrees(f *testing.F) {
	for in := range valid() {
		f.Add(in[:min(len(in), 200)])
	}
	f.Fuzz(func(t *testing.T, in string) {
		all, verdict := ReadConnect(in)
		for n := range min(len(in), 500) {
			c, v := ReadConnect(in[:n])
			if (v != More && (c != all || v != verdict)) || !stays(c.Version, all.Version) || !stays(c.MaxPacket, all.MaxPacket) ||
				!stays(c.ClientID, all.ClientID) || !stays(c.WillTopic, all.WillTopic) || !stays(c.Username, all.Username) ||
				!stays(c.UserProperty("org"), all.UserProperty("org")) {
				t.Fatalf("ReadConnect of the first %d bytes = %+v, %d; want it consistent with %+v, %d for the whole input", n, c, v, all, verdict)
			}
		}
	})
}

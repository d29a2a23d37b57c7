package keeper

import (
	"bytes"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/skep-dev/skep/internal/core/network/dnsnames"
)

// A response that bypasses the dns.Server is the one that the server would have sent.
func FuzzRespond(f *testing.F) {
	var table dnsnames.Table
	table.Merge(dnsnames.Update{
		Complete: true, Networks: []dnsnames.Network{{ID: "n", Name: "front", Subnets: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/24")}}},
		Endpoints: []dnsnames.Endpoint{
			{Key: dnsnames.Key{Network: "n", Task: "1"}, Name: "db", Addrs: []netip.Addr{netip.MustParseAddr("10.0.0.2")}, Routable: true},
		},
	})
	r := &resolver{Sandbox: Sandbox{Networks: []string{"n"}}, lookup: func(f func(*dnsnames.Table)) { f(&table) }, counts: new(counts)}
	socket, err := net.ListenUDP("udp4", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		f.Fatal(err)
	}
	server := &dns.Server{PacketConn: socket, Handler: r}
	go func() { _ = server.ActivateAndServe() }()
	f.Cleanup(func() { _ = socket.Close() })

	question := func(name string, kind uint16) *dns.Msg { return new(dns.Msg).SetQuestion(name, kind) }
	two := question("db.", dns.TypeA)
	two.Question = append(two.Question, two.Question[0])
	for _, seed := range []struct {
		m      *dns.Msg
		inline bool
	}{
		{question("DB.", dns.TypeA), true},
		{question("db.front.", dns.TypeAAAA), true},
		{question("db.", dns.TypeA).SetEdns0(1232, true), true},
		{question("2.0.0.10.in-addr.arpa.", dns.TypePTR), true},
		{question("example.org.", dns.TypeA), true},
		{new(dns.Msg).SetReply(question("db.", dns.TypeA)), false},
		{new(dns.Msg).SetUpdate("db."), false},
		{two, false},
	} {
		query, err := seed.m.Pack()
		if err != nil {
			f.Fatal(err)
		}
		if inline := r.respond(query, nil) != nil; inline != seed.inline {
			f.Errorf("answered inline: %v, want %v, for %v", inline, seed.inline, seed.m)
		}
		for _, size := range []int{0, 11, 12, len(query) - 1, len(query)} {
			f.Add(query[:size])
		}
	}
	f.Fuzz(func(t *testing.T, query []byte) {
		query = query[:min(len(query), dns.MinMsgSize)] // the server's buffer
		got := r.respond(query, make([]byte, dns.MinMsgSize))
		if got == nil {
			return
		}
		c, err := net.DialUDP("udp4", nil, socket.LocalAddr().(*net.UDPAddr))
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		_ = c.SetDeadline(time.Now().Add(10 * time.Second))
		_, _ = c.Write(query) // the read fails too
		want := make([]byte, dns.MaxMsgSize)
		n, err := c.Read(want)
		if err != nil || !bytes.Equal(got, want[:n]) {
			t.Errorf("response to %x is %x, the server's is %x, %v", query, got, want[:n], err)
		}
	})
}

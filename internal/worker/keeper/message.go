package keeper

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/core/network/dnsnames"
)

// Messages are sent with detached.Send. The daemon and the keeper may be of different versions, so fields may be added
// but must never change meaning.

// Sandbox is the DNS configuration of one container.
type Sandbox struct {
	ID string
	// Networks are the networks whose names the container can resolve, in search order.
	Networks []string
	// Own maps the container's own names, in lower case, to its addresses. They resolve for the container itself
	// even before they are published to others.
	Own map[string][]netip.Addr `json:",omitempty"`
	// Links maps aliases private to this container, in lower case, to their target names.
	Links map[string]string `json:",omitempty"`
	// Outside enables forwarding of names that no network knows to upstream servers.
	Outside bool `json:",omitempty"`
	// Servers are the upstream servers, queried from the container's namespace. If empty, the host's are used.
	Servers []netip.Addr `json:",omitempty"`
}

func (s Sandbox) equal(o Sandbox) bool {
	same := s.ID == o.ID && slices.Equal(s.Networks, o.Networks) && s.Outside == o.Outside && slices.Equal(s.Servers, o.Servers) &&
		maps.Equal(s.Links, o.Links) && len(s.Own) == len(o.Own)
	for name, addrs := range s.Own {
		same = same && slices.Equal(addrs, o.Own[name])
	}
	return same
}

// request is a message from the daemon to the keeper. Its fields are processed in order.
type request struct {
	// ID is echoed in the reply; zero means that no reply is wanted.
	ID    uint64           `json:",omitempty"`
	Names *dnsnames.Update `json:",omitempty"`
	// Sandbox comes with its two sockets, for UDP and TCP.
	Sandbox *Sandbox `json:",omitempty"`
	// Drop lists sandboxes to remove.
	Drop []string `json:",omitempty"`
	// Only, if not nil, lists all sandboxes; any others are removed.
	Only *[]string `json:",omitempty"`
	// Leases are expiries on the boot clock, by container ID.
	Leases  map[string]time.Duration `json:",omitempty"`
	Release []string                 `json:",omitempty"`
	// Tell requests one reply per sandbox, with its sockets, before the final reply.
	Tell bool `json:",omitempty"`
	// End asks the keeper to finish the queries in flight and exit.
	End bool `json:",omitempty"`
}

type reply struct {
	ID uint64 `json:",omitempty"`
	// Sandbox is set in the per-sandbox replies to Tell.
	Sandbox *Sandbox                 `json:",omitempty"`
	Leases  map[string]time.Duration `json:",omitempty"`
	// Answered counts DNS queries by outcome.
	Answered map[string]uint64 `json:",omitempty"`
	Error    string            `json:",omitempty"`
}

package netpolicy

import (
	"errors"
	"slices"
	"strings"
)

// Source is one entry of the label skep.reach: an allowed source and the ports it may connect to.
type Source struct {
	Peer

	// Ports is empty to allow all ports.
	Ports []Port
}

// String returns s in label syntax, with one entry per port, in a form that is valid in any stack.
func (s Source) String() string {
	if len(s.Ports) == 0 {
		return s.Peer.String()
	}
	texts := make([]string, len(s.Ports))
	for i, p := range s.Ports {
		texts[i] = s.Peer.String() + ":" + p.String()
	}
	return strings.Join(texts, ", ")
}

// Allows reports whether a port is among the source's.
func (s Source) Allows(protocol, port uint32) bool {
	return len(s.Ports) == 0 || slices.ContainsFunc(s.Ports, func(p Port) bool { return p.Has(protocol, port) })
}

// entries splits a label at commas and whitespace.
func entries(text string) []string {
	return strings.FieldsFunc(text, func(r rune) bool { return r == ',' || r == ' ' || r == '\t' || r == '\n' || r == '\r' })
}

// ParseSources parses the label skep.reach of a service in the given stack ("" for none). Each selector
// appears once in the result, with all its ports.
func ParseSources(text, stack string) ([]Source, error) {
	var out []Source
	for _, entry := range entries(text) {
		name, ports, some := strings.Cut(entry, ":")
		if name == "" {
			return nil, errors.New(entry + " has no service name: write web:5432, without a space")
		}
		w, err := parsePeer(name, stack)
		if err != nil {
			return nil, err
		}
		s := Source{Peer: w}
		if some {
			s.Ports, err = ParsePort(ports)
			if err != nil {
				return nil, err
			}
		}
		i := slices.IndexFunc(out, func(o Source) bool { return o.Peer == w })
		switch {
		case i < 0:
			out = append(out, s)
		case len(s.Ports) == 0 || len(out[i].Ports) == 0:
			out[i].Ports = nil
		default:
			out[i].Ports = append(out[i].Ports, s.Ports...)
		}
	}
	return out, nil
}

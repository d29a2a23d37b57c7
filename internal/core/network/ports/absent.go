package ports

import (
	"fmt"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model/secretspec"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/store"
)

// Absent describes the ports of a service that are bound to an IPv4 address which no node has. It returns nil if a
// node that could have the address does not report its addresses.
func Absent(s *store.Snapshot, spec *api.ServiceSpec) []string {
	bindings, _ := ReadBindings(spec.GetAnnotations().GetLabels()) // an invalid value is reported separately
	if len(bindings) == 0 {
		return nil
	}
	has := map[string]bool{}
	for n := range s.Nodes() {
		addrs, reported := n.GetDescription().GetEngine().GetLabels()[netspec.AddressesLabel]
		if !reported && feature.Supported(n.GetDescription()) {
			return nil
		}
		for _, a := range secretspec.ListOf(addrs) {
			has[a] = true
		}
	}
	var out []string
	for port, addrs := range bindings {
		for _, a := range addrs {
			if a.Is4() && !a.IsLoopback() && !has[a.String()] {
				out = append(out, fmt.Sprintf("port %s is bound to %s, which no node has, so it does not answer there: correct the address", port, a))
			}
		}
	}
	slices.Sort(out)
	return out
}

// AbsentWarnings returns the result of Absent as warnings for a service that is being created or updated.
func AbsentWarnings(s *store.Snapshot, spec *api.ServiceSpec) []string {
	list := Absent(s, spec)
	for i, text := range list {
		list[i] = "service " + spec.GetAnnotations().GetName() + ": " + text
	}
	return list
}

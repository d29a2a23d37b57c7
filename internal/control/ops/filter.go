package ops

import (
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
)

// within reports whether wanted is empty or has value.
func within[T comparable](value T, wanted []T) bool {
	return len(wanted) == 0 || slices.Contains(wanted, value)
}

// begins reports whether prefixes is empty or value starts with one of them.
func begins(value string, prefixes []string) bool {
	return len(prefixes) == 0 || slices.ContainsFunc(prefixes, func(p string) bool { return strings.HasPrefix(value, p) })
}

// labelled reports whether labels has every wanted key, with the wanted value unless
// that is empty.
func labelled(labels, wanted map[string]string) bool {
	for k, v := range wanted {
		got, ok := labels[k]
		if !ok || (v != "" && got != v) {
			return false
		}
	}
	return true
}

// named is the filter that secrets, configs, networks, clusters and resources share.
// Names, name prefixes and ID prefixes are alternatives, and names are case-insensitive.
type named interface {
	GetNames() []string
	GetIdPrefixes() []string
	GetNamePrefixes() []string
	GetLabels() map[string]string
}

// selectable returns the records of a table that a filter may match, in the order of their IDs. It uses the store's
// indexes where it can.
func selectable[T model.Object](s *store.Snapshot, table model.Table, f named) []T {
	var found []model.Object
	switch stack := f.GetLabels()[stackname.Label]; {
	case stack != "":
		found = slices.Collect(s.OfStack(table, stack))
	case len(f.GetNames())+len(f.GetNamePrefixes())+len(f.GetIdPrefixes()) == 0:
		found = slices.Collect(s.All(table))
	default:
		for _, name := range f.GetNames() {
			if o := s.Named(table, name); o != nil {
				found = append(found, o)
			}
		}
		for _, prefix := range f.GetNamePrefixes() {
			found = slices.AppendSeq(found, s.WithNamePrefix(table, prefix))
		}
		for _, prefix := range f.GetIdPrefixes() {
			found = slices.AppendSeq(found, s.WithIDPrefix(table, prefix))
		}
		found = store.SortByID(found)
	}
	list := make([]T, len(found))
	for i, o := range found {
		list[i], _ = o.(T) // as are all records of the table
	}
	return list
}

func matchNamed(f named, id, name string, labels map[string]string) bool {
	if !labelled(labels, f.GetLabels()) {
		return false
	}
	if len(f.GetNames())+len(f.GetIdPrefixes())+len(f.GetNamePrefixes()) == 0 {
		return true
	}
	folded := strings.ToLower(name)
	return slices.ContainsFunc(f.GetNames(), func(n string) bool { return strings.EqualFold(n, name) }) ||
		slices.ContainsFunc(f.GetNamePrefixes(), func(p string) bool { return strings.HasPrefix(folded, strings.ToLower(p)) }) ||
		slices.ContainsFunc(f.GetIdPrefixes(), func(p string) bool { return strings.HasPrefix(id, p) })
}

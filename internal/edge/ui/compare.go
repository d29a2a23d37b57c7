package ui

import (
	"net/url"
	"slices"
	"strconv"

	"github.com/skep-dev/skep/internal/core/history"
	"github.com/skep-dev/skep/internal/core/model"
)

// comparison is what differs between two revisions of a service.
type comparison struct {
	Name     string
	From, To uint64
	All      []change
	What     []string
	// Lost is set if either revision is no longer in the history.
	Lost bool
}

// comparePage compares two revisions of a service, by default the newest two.
func comparePage(v *pageState, query url.Values) []section {
	name := query.Get("name")
	id := v.s.IDByName(model.Services, name)
	c := comparison{Name: name, All: v.changes(id)}
	number := func(key string, otherwise int) uint64 {
		n, err := strconv.ParseUint(query.Get(key), 10, 64)
		if err != nil && otherwise < len(c.All) {
			return c.All[otherwise].Number
		}
		return n
	}
	c.From, c.To = number("from", 1), number("to", 0)
	list := history.Of(v.s, id)
	from := slices.IndexFunc(list, func(r history.Revision) bool { return r.Number == c.From })
	to := slices.IndexFunc(list, func(r history.Revision) bool { return r.Number == c.To })
	if c.Lost = from < 0 || to < 0; !c.Lost {
		for _, d := range history.Changes(v.s, list[from].Spec, list[to].Spec) {
			c.What = append(c.What, changeText(d))
		}
	}
	return []section{{ID: "top", Blocks: []block{{ID: "comparison", Template: "comparison", Data: c}}}}
}

package ui

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/image"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/core/image/signatures"
	"github.com/skep-dev/skep/internal/core/model"
)

func imagesPage(v *view) []section { return []section{v.usedImages(), v.storedImages()} }

// usedImages lists the images of the services, and of their tasks that an update has not replaced yet.
func (v *view) usedImages() section {
	services, nodes := map[string][]string{}, map[string][]string{}
	for s := range v.s.Services() {
		services[imageOf(s)] = append(services[imageOf(s)], model.NameOf(s))
		for t := range v.s.TasksByService(s.GetId()) {
			if ref, n := t.GetSpec().GetContainer().GetImage(), v.s.Node(t.GetNodeId()); wanted(t) && n != nil {
				services[ref], nodes[ref] = append(services[ref], model.NameOf(s)), append(nodes[ref], model.NodeName(n))
			}
		}
	}
	delete(services, "")
	list, pager := paged(v, "page", slices.Sorted(maps.Keys(services)))
	t := table{
		Columns: []column{{"Image", names}, {Name: "Digest"}, {Name: "Signature"}, {"Services", names}, {"Running on", names}},
		Empty:   nothing("No images are in use", ""), Pager: pager,
	}
	for _, ref := range list {
		digest := dim("Not pinned")
		if _, pinned, ok := strings.Cut(ref, "@"); ok {
			digest = imageSpan(pinned)
		}
		users := sortedSet(services[ref])
		t.add(ref, cell{imageSpan(ref)}, cell{digest}, cell{v.signature(ref, users)}, linksTo("service", users),
			linksTo("node", sortedSet(nodes[ref])))
	}
	return card("used-card", "Images of services", t.block("used"))
}

// signature shows whether an image is signed as the rules for its services require.
func (v *view) signature(ref string, services []string) span {
	out := dim("Not required")
	for _, service := range services {
		refused, warning := signatures.Refuses(v.s, service, ref), signatures.Warns(v.s, service, ref)
		switch {
		case refused != "":
			return span{Kind: "badge", State: Down, Text: "Rejected", Title: refused}
		case warning != "":
			return span{Kind: "badge", State: Warning, Text: "Not verified", Title: warning}
		case len(signatures.Required(v.s, service, ref)) > 0:
			out = badge(OK, "Verified")
		}
	}
	return out
}

// storedImages lists the images of the manager that serves the page.
func (v *view) storedImages() section {
	found := remote[[]image.Summary]{
		Key: "images", Every: 30 * time.Second, Wait: patiently,
		Fetch: func(ctx context.Context, c *caller) ([]image.Summary, error) {
			list, err := c.ImageList(ctx, client.ImageListOptions{})
			return list.Items, err
		},
	}.get(v)
	t := table{Columns: []column{{"Tags", names}, {Name: "ID"}, {Name: "Created"}, {"Size", numeric}}, Empty: nothing("No images", "")}
	if e, is := found.missing("the images"); is {
		t.Empty = e
	}
	list := slices.SortedFunc(slices.Values(found.Value), func(a, b image.Summary) int {
		return cmp.Or(cmp.Compare(b.Created, a.Created), cmp.Compare(a.ID, b.ID))
	})
	list, t.Pager = paged(v, "stored", list)
	for _, one := range list {
		var tags []span
		for _, name := range one.RepoTags {
			tags = append(tags, imageSpan(name))
		}
		t.add(strings.Join(one.RepoTags, " ")+" "+one.ID, stacked(tags), cell{imageSpan(one.ID)}, cell{when(time.Unix(one.Created, 0))},
			cell{sizeSpan(one.Size)})
	}
	return card("stored-card", "Images on this manager", t.block("stored"))
}

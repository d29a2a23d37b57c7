package ui

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/authz"
)

// page is one view of the web UI. Its ID is the last part of its address.
type page struct {
	ID, Name string
	// Group is its heading in the navigation. A page with a Parent is not listed, and one without a Name is named after
	// its object.
	Group, Parent string
	// Icon is an SVG path of 16 by 16 units.
	Icon string
	Make func(v *view) []section
}

// allPages returns the pages in the order of the navigation.
func allPages() []page {
	const workloads, resources, observe, access = "Workloads", "Resources", "Observe", "Access"
	return []page{
		{ID: "overview", Name: "Overview", Make: overviewPage, Icon: "M2 2h5v6H2zM9 2h5v4H9zM9 8h5v6H9zM2 10h5v4H2z"},
		{ID: "stacks", Name: "Stacks", Group: workloads, Make: stacksPage, Icon: "M8 2l6 3-6 3-6-3zM2 8l6 3 6-3M2 11l6 3 6-3"},
		{ID: "services", Name: "Services", Group: workloads, Make: servicesPage, Icon: "M8 1.5l6 3v7l-6 3-6-3v-7zM2 4.5l6 3 6-3M8 7.5v7"},
		{ID: "jobs", Name: "Jobs", Group: workloads, Make: jobsPage, Icon: "M2 8a6 6 0 1 0 12 0A6 6 0 1 0 2 8M8 4.5V8l2.5 1.5"},
		{
			ID: "routes", Name: "Routes", Group: workloads, Make: routesPage,
			Icon: "M2 8a6 6 0 1 0 12 0A6 6 0 1 0 2 8h12M8 2c-3 3-3 9 0 12 3-3 3-9 0-12",
		},
		{ID: "nodes", Name: "Nodes", Group: resources, Make: nodesPage, Icon: "M2 2.5h12v4.5H2zM2 9h12v4.5H2zM4.5 4.75h1M4.5 11.25h1"},
		{
			ID: "volumes", Name: "Volumes", Group: resources, Make: volumesPage,
			Icon: "M3 4c0-2.7 10-2.7 10 0S3 6.7 3 4v8c0 2.7 10 2.7 10 0V4M3 8c0 2.7 10 2.7 10 0",
		},
		{ID: "networks", Name: "Networks", Group: resources, Make: networksPage, Icon: "M6 2h4v3H6zM2 11h4v3H2zM10 11h4v3h-4zM8 5v3M4 11V8h8v3"},
		{ID: "images", Name: "Images", Group: resources, Make: imagesPage, Icon: "M2 2.5h12V6H2zM3 6v7.5h10V6M6.5 8.5h3"},
		{ID: "secrets", Name: "Secrets and configs", Group: resources, Make: secretsPage, Icon: "M3 7h10v7H3zM5 7V5a3 3 0 0 1 6 0v2M8 9.5v2"},
		{ID: "logs", Name: "Logs", Group: observe, Make: logsPage, Icon: "M2 3.5h12M2 6.5h8M2 9.5h12M2 12.5h6"},
		{ID: "events", Name: "Events", Group: observe, Make: eventsPage, Icon: "M1.5 8h3l2-5 3 10 2-5h3"},
		{
			ID: "teams", Name: "Teams and policy", Group: access, Make: teamsPage,
			Icon: "M3.5 5a2.5 2.5 0 1 0 5 0 2.5 2.5 0 1 0-5 0M1.5 14c0-5.5 9-5.5 9 0M10.5 2.7c2.5.500 2.5 4.1 0 4.6" +
				"M12 10c1.5.500 2.5 2 2.5 4",
		},
		{ID: "changes", Name: "Audit log", Group: access, Make: auditPage, Icon: "M3 1.5h7l3 3v10H3zM5.5 8.5l2 2 3-3.5"},

		{ID: "search", Name: "Search", Parent: "overview", Make: searchPage},
		{ID: "load", Name: "Resource usage", Parent: "nodes", Make: usagePage},
		{ID: "stack", Parent: "stacks", Make: stackPage},
		{ID: "deployment", Parent: "stacks", Make: deploymentPage},
		{ID: "service", Parent: "services", Make: servicePage},
		{ID: "compare", Parent: "services", Make: comparePage},
		{ID: "route", Parent: "routes", Make: routePage},
		{ID: "node", Parent: "nodes", Make: nodePage},
		{ID: "volume", Parent: "volumes", Make: volumePage},
		{ID: "config", Parent: "secrets", Make: configPage},
	}
}

func findPage(id string) (page, error) {
	all := allPages()
	if i := slices.IndexFunc(all, func(p page) bool { return p.ID == id }); i >= 0 {
		return all[i], nil
	}
	return page{}, model.Errorf(model.NotFound, "there is no page %s", id)
}

// sections returns the content of the page.
func (v *view) sections() []section {
	var top []notice
	if v.leader == "" && v.page.ID != "overview" { // which has it as its verdict
		top = append(top, v.noLeader())
	}
	return append([]section{notices("leader", top...)}, v.page.Make(v)...)
}

// frame is the data of what surrounds a page's content.
type frame struct {
	Title, Page, Query string
	// Parent is the page above this one, if it has an ID.
	Parent          page
	Swarm, Build    string
	Version         string // Build without the commit
	User, Role      string
	Identity        string // the person who has signed in as User
	Capped          bool   // an admin has the rights of an operator
	Problems        int
	Now             time.Time
	Nav             []navLink
	Search, Current string
}

// navLink is an entry of the navigation. Heading is set for the first of a group.
type navLink struct {
	page

	Heading string
}

// frame returns the frame of a page that has no state of the swarm, such as a plan.
func (u *UI) frame(caller authz.Caller, title string) frame {
	version, _, _ := strings.Cut(u.cfg.Version, "+")
	f := frame{
		Title: title, Build: u.cfg.Version, Version: version, User: cmp.Or(caller.User, model.CallerName(caller.Who)),
		Role: caller.Role.String(), Identity: caller.Identity, Capped: caller.Capped, Now: time.Now(),
	}
	group := ""
	for _, p := range allPages() {
		if p.Parent != "" {
			continue
		}
		entry := navLink{page: p}
		if p.Group != group {
			entry.Heading, group = p.Group, p.Group
		}
		f.Nav = append(f.Nav, entry)
	}
	return f
}

func (v *view) frame() frame {
	f := v.ui.frame(authz.CallerOf(v.request.Context()), cmp.Or(v.name(), v.page.Name))
	f.Page, f.Query, f.Current = v.page.ID, withQuery("", v.query), cmp.Or(v.page.Parent, v.page.ID)
	f.Problems = v.problemCount()
	id := v.s.Cluster().GetId()
	f.Swarm = cmp.Or(model.SwarmName(v.s.Cluster()), "swarm "+id[:min(len(id), 8)])
	if v.page.Parent != "" || v.name() != "" {
		f.Parent, _ = findPage(f.Current) // it is in the list
	}
	if v.page.ID == "search" {
		f.Search = v.query.Get("q")
	}
	return f
}

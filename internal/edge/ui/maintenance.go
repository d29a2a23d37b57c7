package ui

import (
	"context"
	"crypto/sha256"
	"fmt"
	"net/url"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/https/maintenance"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/printable"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/edge/planfmt"
)

// This file switches the maintenance of a stack.

// maintenanceButtons returns the switch of a stack that has routes and is not in maintenance.
func (v *view) maintenanceButtons(stack string) toolbar {
	if maintenance.IsOn(v.s, stack) {
		return nil
	}
	for service := range v.s.ServicesOfStack(stack) {
		if routes.Labeled(service) {
			return toolbar{v.button("maintenance", "stack", stack)}
		}
	}
	return nil
}

// maintenanceNotice says that a stack is in maintenance, and offers to end that.
func (v *view) maintenanceNotice(stack string) []notice {
	m := maintenance.Of(v.s, stack)
	if m == nil {
		return nil
	}
	effect := "Its routes respond with 503 and the maintenance page."
	if len(m.GetAllow()) > 0 {
		effect += " Clients from " + strings.Join(m.GetAllow(), ", ") + " still reach the sites."
	}
	lines := []cell{{text(effect)}, author(whenStamp(m.GetSince()), model.CallerName(m.GetWho()))}
	if older := maintenance.OlderRouters(v.s); older != "" {
		lines = append(lines, prose(older))
	}
	return []notice{{State: Warning, Title: "In maintenance", Lines: lines, Toolbar: toolbar{v.button("endmaintenance", "stack", stack)}}}
}

// planMaintenance begins the maintenance of a stack.
func planMaintenance(ctx context.Context, c *caller, form url.Values) (*plan, error) {
	stack := form.Get("stack")
	p := &plan{Title: "Maintenance of " + stack, Back: address("stack", "name", stack), Verb: "Begin maintenance", Fields: []field{
		{Name: "allow", Label: "Addresses or ranges that still reach the sites, such as 203.0.113.0/24", Type: "text", Value: form.Get("allow")},
		{Name: filesField, Label: "An HTML or text file in place of the default page", Type: "file"},
	}}
	s, err := c.snapshot(ctx)
	if err != nil {
		return p, err
	}
	req := &skepv1.SetMaintenanceRequest{Stack: stack, On: true, Allow: strings.Fields(strings.ReplaceAll(form.Get("allow"), ",", " "))}
	words := []string{"skep", "maintenance", "on", stack}
	uploads, err := readUploads(c.files)
	if err != nil {
		return p, err
	}
	if len(uploads) > 1 {
		return p, model.Invalidf("the page is one file: embed its styles and images")
	}
	page := "the default page"
	for name, content := range uploads {
		if err := maintenance.CheckPage(content); err != nil {
			return p, model.Wrap(model.Invalid, err, name)
		}
		page, req.Page, words = name, content, append(words, "--page", name)
	}
	m, err := maintenance.New(req)
	if err != nil {
		return p, err
	}
	p.Lines = routeLines(s, stack, "respond with 503 and "+page+" at ")
	for _, allowed := range m.GetAllow() {
		p.Lines, words = append(p.Lines, planfmt.Line{Text: "let " + allowed + " through"}), append(words, "--allow", allowed)
	}
	for _, port := range maintenance.OpenPorts(maintenance.Services(s, stack)) {
		p.Lines = append(p.Lines, planfmt.Line{Text: "keep the published port " + port + " open"})
	}
	p.Warning = "Visitors cannot use the sites of " + stack + " until you end the maintenance. Its services keep running."
	p.Command, p.Apply = printable.Command(words...), c.setMaintenance(req)
	p.Seen = fmt.Sprintf("%x", sha256.Sum256(fmt.Append(m.GetPage(), p.Lines, maintenance.IsOn(s, stack))))
	return p, nil
}

// planEndMaintenance ends it.
func planEndMaintenance(ctx context.Context, c *caller, form url.Values) (*plan, error) {
	stack := form.Get("stack")
	p := &plan{Title: "End the maintenance of " + stack, Back: address("stack", "name", stack), Verb: "End maintenance"}
	s, err := c.snapshot(ctx)
	if err != nil {
		return p, err
	}
	p.Lines = append([]planfmt.Line{{Text: "end the maintenance of " + stack}}, routeLines(s, stack, "serve the site at ")...)
	p.Command, p.Apply = printable.Command("skep", "maintenance", "off", stack), c.setMaintenance(&skepv1.SetMaintenanceRequest{Stack: stack})
	p.Seen = maintenance.Records().Resource(s, stack).GetId()
	return p, nil
}

// routeLines returns a line for each route of a stack.
func routeLines(s *store.Snapshot, stack, prefix string) (lines []planfmt.Line) {
	for _, site := range maintenance.URLs(s, maintenance.Services(s, stack)) {
		lines = append(lines, planfmt.Line{Text: prefix + site})
	}
	return lines
}

// setMaintenance returns the function that applies a request. Its text has the warnings.
func (c *caller) setMaintenance(req *skepv1.SetMaintenanceRequest) func(context.Context) (string, error) {
	return func(ctx context.Context) (string, error) {
		resp, err := c.skep.SetMaintenance(ctx, req)
		if err != nil {
			return "", err
		}
		return strings.Join(resp.GetWarnings(), "\n"), maintenance.Unconfirmed(resp)
	}
}

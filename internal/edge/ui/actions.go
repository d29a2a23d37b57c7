package ui

import (
	"context"
	"errors"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/containerd/errdefs/pkg/errhttp"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/deploy"
	"github.com/skep-dev/skep/internal/edge/httpapi"
	"github.com/skep-dev/skep/internal/edge/planfmt"
)

// To add an action to the web UI:
//
//  1. Add an entry to actions: its name, its button label, the API route that performs it, and its plan function.
//     The button is disabled for users who may not call the route.
//  2. The plan function gets the form and an API client that acts as the user: with their role, their scope and their
//     name in the audit log, over the same routes as the CLI. It returns a plan: a description of the changes, and
//     the function that applies them. It must not change anything itself.
//  3. Add the button: view.button(NAME, "key", "value", …) in a toolbar or in a cell of a table.
//     The keys and values are posted with the form, along with the plan's fields.
//
// This file does the rest. The button shows the plan in a dialog, or as a page without JavaScript, and [Apply] posts
// the same form with plan.Seen. The plan is then recomputed: if it differs, nothing is applied and the user sees the
// new plan. Seen must therefore change with everything that the user's decision depends on.

// action is an operation that users can perform in the web UI.
type action struct {
	// Name is in its address, Label on its button.
	Name, Label string
	Style       buttonStyle
	// Route is the pattern of the API route that applies the action.
	Route string
	// Plan says what the action would do. With an error it can return a plan that has Fields, for another try.
	Plan func(ctx context.Context, c *caller, form url.Values) (*plan, error)
}

// buttonStyle is the emphasis of a button.
type buttonStyle string

const (
	normal  buttonStyle = ""
	primary buttonStyle = "primary"
	// danger marks an action that stops tasks, replaces data or weakens the quorum.
	danger buttonStyle = "danger"
)

// actions returns all actions.
func actions() []action {
	const (
		update, updateNode = "POST /services/{id}/update", "POST /nodes/{id}/update"
		pause, resume      = "POST /skep/v1/services/{id}/pause", "POST /skep/v1/services/{id}/resume"
		controlGit         = "POST /skep/v1/git/{name}/control"
	)
	return []action{
		{"scale", "Scale", normal, update, planScale},
		{"image", "Change image", normal, update, planImage},
		{"environment", "Environment", normal, update, planEnvironment},
		{"restart", "Restart", normal, update, planRestart},
		{"undo", "Roll back", normal, "POST /skep/v1/services/{id}/return", planUndo},
		{"hold", "Pause update", normal, pause, planPause("pause", "Pause the update of",
			"no further task is replaced until the update is resumed")},
		{"resume", "Resume update", normal, resume, planPause("resume", "Resume the update of", "the other tasks are replaced")},
		{"promotecanary", "Promote", primary, "POST /skep/v1/services/{id}/promote", planPromote},
		{"run", "Run now", normal, "POST /skep/v1/services/{id}/runs", planRun},
		{"holdschedule", "Pause schedule", normal, pause, planPause("pause", "Pause the schedule of",
			"no run starts until the schedule is resumed")},
		{
			"resumeschedule", "Resume schedule", primary, resume,
			planPause("resume", "Resume the schedule of", "runs start when they are next due"),
		},
		{"remove", "Remove", danger, "DELETE /services/{id}", planRemove},
		{"back", "Roll back", normal, "POST /skep/v1/services/{id}/return", planBack},
		{"stackback", "Roll back", normal, "POST /skep/v1/stacks/{name}/return", planStackBack},
		{"deploy", "Deploy a stack", primary, "POST /skep/v1/plan", planDeploy},
		{"edit", "Edit", primary, update, planEdit},
		{"sync", "Deploy", primary, controlGit, planSync},
		{"accept", "Accept", danger, controlGit, planAccept},
		{"pausegit", "Pause git", normal, controlGit, planPauseGit},
		{"resumegit", "Resume git", primary, controlGit, planResumeGit},
		{"canceldeployment", "Cancel deployment", normal, "DELETE /skep/v1/stacks/{name}/deployment", planCancelDeployment},
		{"stopjob", "Stop", danger, "DELETE /services/{id}", planStopJob},
		{"removeleft", "Remove", danger, "DELETE /services/{id}", planRemoveLeft},
		{"dismissleft", "Dismiss", normal, controlGit, planDismissLeft},
		{"variables", "Variables", normal, variablesRoute, planVariables},
		{"maintenance", "Maintenance", normal, "POST /skep/v1/stacks/{name}/maintenance", planMaintenance},
		{"endmaintenance", "End maintenance", primary, "POST /skep/v1/stacks/{name}/maintenance", planEndMaintenance},
		{"removestack", "Remove", danger, "DELETE /services/{id}", planRemoveStack},
		{"lines", "Last lines", normal, "GET /tasks/{id}/logs", showLines},
		{"exec", "Run a command", normal, "POST /containers/{name...}/exec", planExec},

		{"activate", "Activate", normal, updateNode, planNode("Activate", availability(swarm.NodeAvailabilityActive))},
		{"drain", "Drain", danger, updateNode, planDrain},
		{"forcedrain", "Stop remaining tasks", danger, updateNode, planForceDrain},
		{"pause", "Pause scheduling", normal, updateNode, planNode("Pause scheduling on", availability(swarm.NodeAvailabilityPause))},
		{"promote", "Promote", normal, updateNode, planNode("Promote", role(swarm.NodeRoleManager, "promote"))},
		{"demote", "Demote", danger, updateNode, planNode("Demote", role(swarm.NodeRoleWorker, "demote"))},
		{"labels", "Edit labels", normal, updateNode, planNode("Labels of", labels)},
		{"removenode", "Remove", danger, "DELETE /nodes/{id}", planRemoveNode},
		{"join", "Add a node", primary, "POST /skep/v1/tokens", planJoin},

		{"move", "Move", normal, "POST /skep/v1/volumes/move", planMove},
		{"backup", "Back up now", normal, "POST /skep/v1/volumes/backup", planBackup(false)},
		{"test", "Test a restore", normal, "POST /skep/v1/volumes/backup", planBackup(true)},
		{"restore", "Restore", danger, "POST /skep/v1/volumes/restore", planRestore},
		{"revert", "Revert", danger, "POST /skep/v1/volumes/revert", planRevert},
		{"cancel", "Cancel", normal, "POST /skep/v1/volumes/cancel", planCancel},

		{"newsecret", "Create a secret", primary, "POST /secrets/create", planCreateSecret},
		{"newconfig", "Create a config", normal, "POST /configs/create", planCreateConfig},
		{"rotate", "Rotate", normal, "POST /skep/v1/secrets/{id}/rotate", planRotate},
		{"unrotate", "Roll back", normal, "POST /skep/v1/secrets/{id}/rollback", planUnrotate},
		{"renew", "Renew", normal, "POST /skep/v1/https/renew", planRenew},
		{"netcheck", "Check and repair", normal, "POST /skep/v1/networks/check", planNetworkCheck},
	}
}

// plan is what an action would do.
type plan struct {
	Title string
	// Notes precede the fields.
	Notes []cell
	// Fields are the user's inputs. Their values are in the form.
	Fields []field
	// Choices are checkboxes that depend on those inputs, and so are replaced with the steps.
	Choices []field
	// Text is the output of a read-only action.
	Text string
	// Lines say what changes, and Command is how to do the same on a terminal, "" if there is none.
	Lines   []planfmt.Line
	Command string
	// Warning says what the user may regret. It makes the action look destructive.
	Warning string
	// Consents are checkboxes below the warning. The plan cannot be applied until the user has selected all of them.
	Consents []consent
	// Seen is a fingerprint of the state that the plan is valid for.
	Seen string
	// Back is the page to return to.
	Back string
	// Apply performs the plan; nil if there is nothing to do. Any text that it returns is shown once and not stored.
	Apply func(ctx context.Context) (text string, err error)
	// Verb is the label of the button that applies the plan, if that is not "Apply". Buttons precede it.
	Verb    string
	Buttons []planButton
	// Leave is the label of the button that closes it, if "Cancel" would be ambiguous.
	Leave string
}

// The fields that a form has from its last plan or submission, and that the next one does not inherit.
const seenField, consentField, acceptField, buttonField = "seen", "consent", "accept", "button"

// consent is the user's agreement to a plan. The form has Subject in the field Name once that is Given.
type consent struct {
	Name, Label, Subject string
	Given                bool
}

// askConsent adds a checkbox that the user must select. flag is its equivalent in the command, or "" if that does not ask.
func (p *plan) askConsent(form url.Values, c consent, flag string) {
	c.Given = form.Get(c.Name) == c.Subject
	p.Consents = append(p.Consents, c)
	if p.Command != "" && flag != "" {
		p.Command += " " + flag
	}
}

func (p *plan) lacksConsent() bool {
	return slices.ContainsFunc(p.Consents, func(c consent) bool { return !c.Given })
}

// planButton is a further button of a plan. It posts the form to Action, "plan" or "apply", with Value as its
// buttonField.
type planButton struct{ Value, Label, Action string }

// field is an input of a plan's form.
type field struct {
	Name, Label string
	// Type is that of HTML's input element, or "select" or "textarea". A "file" takes several, and has no value.
	Type, Value string
	Options     []string
	// Rows is the height of a textarea, if it needs more than the default.
	Rows int
}

// checked reports whether a checkbox is selected.
func (f field) checked() bool { return f.Value != "" }

// typed returns a text of a form. Browsers send its line breaks as CRLF.
func typed(form url.Values, name string) string {
	return strings.ReplaceAll(form.Get(name), "\r\n", "\n")
}

// pair is a hidden form field.
type pair struct{ Name, Value string }

// button begins an action.
type button struct {
	ID, Action, Label string
	Style             buttonStyle
	// Needs says why the button is disabled, or is "".
	Needs  string
	Hidden []pair
}

// button returns the button of an action, for pairs of keys and values that say what it is about.
func (v *view) button(name string, about ...string) span {
	b := &button{ID: "do-" + name, Action: name}
	for i := 0; i+1 < len(about); i += 2 {
		b.Hidden = append(b.Hidden, pair{about[i], about[i+1]})
		b.ID += "-" + about[i+1]
	}
	for _, a := range actions() {
		if a.Name == name {
			b.Label, b.Style, b.Needs = a.Label, a.Style, v.needs(a.Route)
		}
	}
	if b.Needs == "" && v.leader == "" {
		b.Needs = "Needs a leader"
	}
	return span{Kind: "button", Button: b}
}

// as gives a button another label. A place distinguishes it from the same button elsewhere on the page.
func (s span) as(label, place string) span {
	s.Button.Label = label
	if place != "" {
		s.Button.ID += "-" + place
	}
	return s
}

// styled gives a button another emphasis.
func (s span) styled(style buttonStyle) span {
	s.Button.Style = style
	return s
}

// maxForm bounds what a form sends: a stack's files fit.
const maxForm = 4 << 20

// plan answers with what an action would do.
func (u *UI) plan(w http.ResponseWriter, r *http.Request) error {
	a, form, err := u.readAction(w, r)
	if err != nil {
		return err
	}
	p, err := a.Plan(r.Context(), u.as(r), form)
	return u.answer(w, r, a, form, p, err, "")
}

// apply performs an action if its plan has not changed since the user saw it.
func (u *UI) apply(w http.ResponseWriter, r *http.Request) error {
	a, form, err := u.readAction(w, r)
	if err != nil {
		return err
	}
	const attempts = 5
	for attempt := 1; ; attempt++ {
		p, err := a.Plan(r.Context(), u.as(r), form)
		if err != nil {
			return u.answer(w, r, a, form, p, err, "")
		}
		if p.Seen != form.Get(seenField) || p.Apply == nil {
			err := model.Errorf(model.Conflict, "Nothing was changed: the swarm has changed since you saw the plan. Review the current plan below.")
			return u.answer(w, r, a, form, p, err, "")
		}
		if p.lacksConsent() {
			return u.answer(w, r, a, form, p, model.Errorf(model.Conflict, "Nothing was changed: the plan needs your consent below."), "")
		}
		text, err := p.Apply(r.Context())
		u.cache.expire(r)
		if outdated(err) && attempt < attempts {
			continue // the swarm also updates objects, so the visible plan may be unchanged
		}
		if err != nil || text != "" {
			return u.answer(w, r, a, form, p, err, text)
		}
		w.Header().Set("Location", p.Back) // relative, as the page may be served at another path
		w.WriteHeader(http.StatusSeeOther)
		return nil
	}
}

// outdated reports whether err is a conflict with a concurrent update.
func outdated(err error) bool {
	return deploy.IsConflict(err) || err != nil && model.KindOf(err) == model.Conflict
}

// readAction reads which action a form is about, and what it says.
func (u *UI) readAction(w http.ResponseWriter, r *http.Request) (action, url.Values, error) {
	if err := http.NewCrossOriginProtection().Check(r); err != nil {
		return action{}, nil, model.Errorf(model.Denied, "cross-origin requests may not change this swarm")
	}
	r.Body = http.MaxBytesReader(w, r.Body, maxForm)
	if err := r.ParseMultipartForm(maxForm); err != nil && !errors.Is(err, http.ErrNotMultipart) {
		return action{}, nil, model.Wrap(model.Invalid, err, "read the form")
	}
	i := slices.IndexFunc(actions(), func(a action) bool { return a.Name == r.PostForm.Get("action") })
	if i < 0 {
		return action{}, nil, model.Errorf(model.NotFound, "there is no action %q", r.PostForm.Get("action"))
	}
	a := actions()[i]
	if lacks := u.cfg.Needs(r.Context(), a.Route); lacks != "" {
		return action{}, nil, model.Errorf(model.Denied, "%s: %s", a.Label, lacks)
	}
	return a, r.PostForm, nil
}

// answer shows a plan, and what went wrong.
func (u *UI) answer(w http.ResponseWriter, r *http.Request, a action, form url.Values, p *plan, failed error, text string) error {
	data := struct {
		*plan

		Error  string
		Hidden []pair
		Danger bool
	}{plan: p, Danger: a.Style == danger || p != nil && p.Warning != ""}
	if p == nil {
		data.plan = &plan{Title: a.Label, Back: "overview"}
	}
	if text != "" {
		data.Text, data.Apply, data.Buttons = text, nil, nil
	}
	if data.lacksConsent() {
		data.Apply = nil
	}
	if failed != nil {
		data.Error = plain(failed)
	}
	for _, key := range slices.Sorted(maps.Keys(form)) {
		isField := slices.ContainsFunc(slices.Concat(data.Fields, data.Choices), func(f field) bool { return f.Name == key })
		if !isField && !slices.Contains([]string{seenField, consentField, acceptField, buttonField}, key) {
			data.Hidden = append(data.Hidden, pair{key, form.Get(key)})
		}
	}
	content, err := u.render("plan", data)
	if err != nil {
		return err
	}
	html, err := u.document(u.frame(authz.CallerOf(r.Context()), "Review"), "", content)
	if err != nil {
		return err
	}
	w.Header().Set("Cache-Control", "no-store")
	if failed != nil {
		return sendStatus(w, r, statusOf(failed), "text/html; charset=utf-8", html)
	}
	return send(w, r, "text/html; charset=utf-8", html)
}

// statusOf returns the status for an error of this process, or of the client by which it calls itself.
func statusOf(err error) int {
	if status := httpapi.StatusOf(err); status != http.StatusInternalServerError {
		return status
	}
	return errhttp.ToHTTP(err)
}

package ui

import (
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/redact"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/release/rollback"
	"github.com/skep-dev/skep/internal/core/release/variables"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/edge/planfmt"
)

// This file edits the stored variables of a stack. They may be the values of secrets, so the form hides them until the
// user asks, as `skep env ls` does, and the plan has only their names.

// The values of the dialog's further buttons.
const showValues, saveOnly = "values", "save"

// variablesRoute changes the variables of a stack. Users who may call it may also read them.
const variablesRoute = "POST /skep/v1/variables/{name}"

// noVariable is the option that restores no variable.
const noVariable = "(none)"

// planVariables changes the stored variables of a stack. It sends only the user's edits, so that the other variables
// keep their authors, and whatever other users have stored meanwhile.
func planVariables(ctx context.Context, c *caller, form url.Values) (*plan, error) {
	stack := form.Get("stack")
	p := &plan{Title: "Variables of " + stack, Back: address("stack", "name", stack), Verb: "Save"}
	if err := gitsource.CheckStack(stack); err != nil {
		return p, err
	}
	stored, err := c.storedVariables(ctx, stack, form.Get(buttonField) == showValues)
	if err != nil {
		return p, err
	}
	fillVariables(form, stored.GetValues())
	text := typed(form, "variables")
	p.Notes = variablesNotes(stored)
	p.Fields = []field{{Name: "variables", Label: "Variables, one NAME=VALUE per line", Type: "textarea", Value: text}}
	restored := ""
	if names := slices.Sorted(maps.Keys(stored.GetPrevious())); len(names) > 0 {
		if chosen := form.Get("restore"); strings.Contains(chosen, " ") { // a button has chosen several
			names = append(names, chosen)
		}
		p.Fields = append(p.Fields, field{
			Name: "restore", Label: "Roll a variable back to its previous value", Type: "select", Value: form.Get("restore"),
			Options: append([]string{noVariable}, names...),
		})
		restored = strings.TrimPrefix(form.Get("restore"), noVariable)
	}
	if strings.Contains(text, "="+redact.Hidden) {
		p.Buttons = []planButton{{Value: showValues, Label: "Show values", Action: "plan"}}
	}
	req, err := variableEdits(stack, stored, typed(form, "base"), text, restored)
	if err != nil {
		return p, err
	}
	p.Lines, p.Command = describeEdits(stored, req)
	if len(p.Lines) > 0 {
		p.Apply = func(ctx context.Context) (string, error) {
			_, err := c.skep.SetVariables(ctx, req)
			return "", err
		}
	}
	if err := c.planApplying(ctx, p, stack, form.Get(buttonField) == saveOnly); err != nil {
		return p, err
	}
	p.Seen = fmt.Sprintf("%x", sha256.Sum256(fmt.Append(nil, p.Lines)))
	return p, nil
}

// storedVariables returns those of a stack, or nil. Only a read for showing their values goes through the API, which
// audits it.
func (c *caller) storedVariables(ctx context.Context, stack string, showsValues bool) (*skepv1.StackVariables, error) {
	if showsValues {
		list, err := c.skep.ListVariables(ctx, stack)
		return append(list.GetStacks(), nil)[0], err
	}
	s, err := c.snapshot(ctx)
	if err != nil {
		return nil, err
	}
	return rollback.StoredVariables(s, stack), nil
}

// fillVariables gives a new form the names of the stored variables, and replaces hidden values if the user has asked
// for that.
func fillVariables(form url.Values, values map[string]string) {
	if !form.Has("base") {
		var hidden []string
		for _, name := range slices.Sorted(maps.Keys(values)) {
			hidden = append(hidden, name+"="+redact.Hidden)
		}
		form.Set("base", formatVariables(hidden))
		form.Set("variables", form.Get("base"))
	}
	if form.Get(buttonField) != showValues {
		return
	}
	for _, key := range []string{"base", "variables"} {
		var out strings.Builder
		for line := range strings.Lines(typed(form, key)) {
			name, isHidden := strings.CutSuffix(strings.TrimSpace(line), "="+redact.Hidden)
			if value, isSet := values[name]; isHidden && isSet {
				line = formatVariables([]string{name + "=" + value})
			}
			out.WriteString(line)
		}
		form.Set(key, out.String())
	}
}

func variablesNotes(stored *skepv1.StackVariables) []cell {
	notes := []cell{prose("Every deployment uses these variables for `${NAME}` and `env_file: .env`. Viewers cannot read them.")}
	var byOperators []string
	for _, name := range slices.Sorted(maps.Keys(stored.GetAuthors())) {
		if author := stored.GetAuthors()[name]; variables.IsOperator(author) {
			byOperators = append(byOperators, name+" ("+strings.TrimPrefix(author.GetUser(), "user ")+")")
		}
	}
	if len(byOperators) > 0 {
		notes = append(notes, cell{text("Last changed by operators: " + strings.Join(byOperators, ", "))})
	}
	return notes
}

func variableAuthor(a *variables.Author) string {
	if variables.IsOperator(a) {
		return "operator " + strings.TrimPrefix(a.GetUser(), "user ")
	}
	return "admin " + strings.TrimPrefix(a.GetUser(), "user ")
}

// variableEdits returns the request that makes the changes from one text to another, and restores a variable unless
// that is "". stored may be nil.
func variableEdits(
	stack string, stored *skepv1.StackVariables, baseText, editedText, restored string,
) (*skepv1.SetVariablesRequest, error) {
	base, err := parseStored(baseText)
	if err != nil {
		return nil, err
	}
	edited, err := parseStored(editedText)
	if err != nil {
		return nil, err
	}
	req := &skepv1.SetVariablesRequest{Stack: stack, Set: map[string]string{}, Restore: strings.Fields(restored)}
	for _, name := range slices.Sorted(maps.Keys(base)) {
		_, isKept := edited[name]
		if _, isStored := stored.GetValues()[name]; isStored && !isKept {
			req.Remove = append(req.Remove, name)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(edited)) {
		switch was, wasListed := base[name]; {
		case wasListed && was == edited[name]:
		case strings.Contains(edited[name], redact.Hidden):
			return nil, model.Invalidf("variable %s: %s only stands for a stored value: replace it, or select Show values first",
				name, redact.Hidden)
		default:
			req.Set[name] = edited[name]
		}
	}
	_, _, err = variables.Change(stored, req, nil, variables.Usage{})
	return req, err
}

// parseStored is parseVariables for stored variables, each of which has one value.
func parseStored(text string) (map[string]string, error) {
	list, err := parseVariables(text)
	if err != nil {
		return nil, err
	}
	values := map[string]string{}
	for _, variable := range list {
		name, value, hasValue := strings.Cut(variable, "=")
		if !hasValue {
			return nil, model.Invalidf("%.40q has no value: write NAME=VALUE, or delete the line to remove the variable", name)
		}
		if _, isRepeated := values[name]; isRepeated {
			return nil, model.Invalidf("variable %.40q is listed twice: delete one of its lines", name)
		}
		values[name] = value
	}
	return values, nil
}

// describeEdits returns the steps of a request, and the equivalent commands.
func describeEdits(stored *skepv1.StackVariables, req *skepv1.SetVariablesRequest) (lines []planfmt.Line, command string) {
	add := func(verb, name string) {
		if _, isStored := stored.GetValues()[name]; !isStored {
			verb = "add"
		} else if author := stored.GetAuthors()[name]; author != nil {
			name += ", last set by " + variableAuthor(author)
		}
		lines = append(lines, planfmt.Line{Text: verb + " " + name})
	}
	set := slices.Sorted(maps.Keys(req.GetSet()))
	for _, name := range set {
		add("change", name)
	}
	for _, name := range req.GetRemove() {
		add("remove", name)
	}
	for _, name := range req.GetRestore() {
		l := planfmt.Line{Text: "roll " + name + " back to its previous value"}
		if author := stored.GetPrevious()[name].GetAuthor(); author != nil {
			l.Text += ", set by " + variableAuthor(author)
		}
		lines = append(lines, l)
	}
	if len(req.GetRestore()) > 0 {
		command = "skep env rollback " + req.GetStack() + " " + strings.Join(req.GetRestore(), " ") + "\n"
	}
	if len(set) > 0 {
		command += "skep env set " + req.GetStack() + " " + strings.Join(set, "=VALUE ") + "=VALUE\n"
	}
	if len(req.GetRemove()) > 0 {
		command += "skep env rm " + req.GetStack() + " " + strings.Join(req.GetRemove(), " ")
	}
	return lines, strings.TrimSpace(command)
}

// planApplying adds to a plan that saves variables when they take effect. For a stack that follows a branch, it offers
// to deploy the running commit with them, also if they were saved earlier.
func (c *caller) planApplying(ctx context.Context, p *plan, stack string, onlySave bool) error {
	s, err := c.snapshot(ctx)
	if err != nil {
		return err
	}
	r, save := gitsource.Records().Get(s, stack), p.Apply
	commit, obstacles := commitToApply(s, r)
	if r == nil {
		obstacles = []string{redeployAdvice(stack)}
	}
	advice := ""
	if save == nil && len(obstacles) > 0 { // otherwise the plan says how to apply them
		advice = capitalized(obstacles[0]) + "."
	}
	p.Notes = append(p.Notes, unappliedNotes(s, stack, advice)...)
	// In other states, the status has the variables of an attempt that does not run.
	isApplied := r.GetStatus().GetState() == skepv1.GitStatus_DEPLOYED && variables.Version(s, stack) == r.GetStatus().GetVariables()
	switch {
	case commit == "" && save != nil:
		p.Lines = append(p.Lines, planfmt.Line{Text: "the next deployment of " + stack + " applies the changes", More: obstacles})
		return nil
	case commit == "", save == nil && (onlySave || isApplied):
		return nil
	case save == nil:
		p.Verb = "Apply"
		p.Lines = []planfmt.Line{{Text: "deploy the running commit with the saved variables", More: []string{commit}}}
	default:
		p.Verb, p.Buttons = "Save and apply", append(p.Buttons, planButton{Value: saveOnly, Label: "Save", Action: "apply"})
		p.Lines = append(p.Lines,
			planfmt.Line{Text: "with Save and apply, deploy the running commit again", More: []string{commit}},
			planfmt.Line{Text: "with Save, the next commit applies the changes"})
	}
	p.Command = strings.TrimSpace(p.Command + "\nskep env apply " + stack)
	if !onlySave {
		p.Apply = c.applyVariables(p, stack, save)
	}
	return nil
}

// commitToApply describes the commit that a connection, which may be nil, would deploy with new variables. If there is
// none, it returns "" and the reason, if any.
func commitToApply(s *store.Snapshot, r *skepv1.GitRecord) (commit string, obstacles []string) {
	if r == nil {
		return "", nil
	}
	if why := gitsource.JobError(s, r); why != "" {
		return "", []string{why}
	}
	trial := proto.CloneOf(r)
	if err := gitsource.RequestApply(s, trial); err != nil {
		return "", []string{err.Error()}
	}
	return gitsource.Message(trial.GetApplyCommit()), nil
}

// applyVariables returns the function that calls save, unless that is nil, and deploys the running commit of a stack
// again.
func (c *caller) applyVariables(p *plan, stack string, save func(context.Context) (string, error)) func(context.Context) (string, error) {
	return func(ctx context.Context) (string, error) {
		if save != nil {
			if _, err := save(ctx); err != nil {
				return "", err
			}
		}
		result, err := c.controlGit(ctx, p, &skepv1.ControlGitRequest{Stack: stack, ApplyVariables: true})
		if err != nil { // a result ends the form, whose further edits would be compared with the former values
			return "The variables are saved, but were not applied: " + plain(err), nil
		}
		return result, nil
	}
}

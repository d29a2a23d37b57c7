package ui

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"maps"
	"mime"
	"mime/multipart"
	"net/url"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/specdiff"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/edge/compose"
	"github.com/skep-dev/skep/internal/edge/deploy"
	"github.com/skep-dev/skep/internal/edge/planfmt"
)

// LoadCompose parses an uploaded compose file. name is the stack's name, or "" to take it from the file.
type LoadCompose func(ctx context.Context, file, name string, with compose.Attachments) (*compose.Stack, error)

// loadCompose parses a compose file with the files that were uploaded with it, and the user's stored variables.
func (c *caller) loadCompose(ctx context.Context, file, name string, files map[string][]byte) (*compose.Stack, error) {
	variables, err := deploy.StoredVariables(ctx, c.skep, "")
	if err != nil {
		return nil, err
	}
	return c.parseCompose(ctx, file, name, compose.Attachments{Files: files, Variables: variables})
}

// editorRows is the height of the field for a compose file.
const editorRows = 18

func uploadField() field {
	return field{Name: filesField, Label: "Referenced files, such as env files", Type: "file"}
}

func pruneField(form url.Values) field {
	return field{Name: "prune", Label: "Remove services that are not in the file", Type: "checkbox", Value: form.Get("prune")}
}

// planDeploy deploys a compose file.
func planDeploy(ctx context.Context, c *caller, form url.Values) (*plan, error) {
	file, name, prune := typed(form, "file"), strings.TrimSpace(form.Get("name")), pruneField(form)
	p := &plan{Title: "Deploy a stack", Back: "stacks", Fields: []field{
		{Name: "name", Label: "Stack name, if the file does not set one", Type: "text", Value: name},
		{
			Name: "file", Label: "Compose file: paste it here, or drop it with the files that it references, or drop their folder",
			Type: "textarea", Value: file, Rows: editorRows,
		},
		uploadField(), prune,
	}}
	if strings.TrimSpace(file) == "" {
		p.Lines = []planfmt.Line{{Text: "The plan appears here as soon as there is a file."}}
		return p, nil
	}
	uploads, err := readUploads(c.files)
	if err != nil {
		return p, err
	}
	loaded, err := c.loadCompose(ctx, file, "", uploads)
	if err != nil && name != "" { // a given name would override the file's, so it is only the fallback
		loaded, err = c.loadCompose(ctx, file, name, uploads)
	} else if err != nil {
		if _, withName := c.loadCompose(ctx, file, "unnamed", uploads); withName == nil {
			p.Lines = []planfmt.Line{{Text: "The file does not name its stack. The plan appears here as soon as you enter a name above."}}
			return p, nil
		}
	}
	if err != nil {
		return p, model.Wrap(model.Invalid, err, "read the file")
	}
	p.Title, p.Back = "Deploy "+loaded.Name, address("stack", "name", loaded.Name)
	env, err := c.planDotEnv(ctx, p, form, loaded.Name, uploads)
	if err != nil {
		return p, err
	}
	if env.req != nil { // the plan is that of a deployment with the variables that it stores
		with := compose.Attachments{Files: uploads, Variables: map[string]compose.Stored{loaded.Name: env.stored}}
		loaded, err = c.parseCompose(ctx, file, loaded.Name, with)
	}
	if err != nil {
		return p, model.Wrap(model.Invalid, err, "read the file")
	}
	s, err := c.snapshot(ctx)
	if err != nil {
		return p, err
	}
	p.Command = deployCommand(loaded, prune.checked())
	o := deploy.Options{Prune: prune.checked(), SkipBackup: fileBacksUpFirst(loaded) && p.offerSkipBackup(form)}
	hasNewVariables := env.changes || len(unappliedOf(s, loaded.Name)) > 0
	if err := c.planStack(ctx, p, form, loaded, uploads, o, hasNewVariables); err != nil {
		return p, err
	}
	c.storeFirst(p, env)
	return p, c.guardBranch(ctx, p, loaded.Name, form)
}

// deployCommand returns the command that deploys a file as the web UI does, which builds nothing.
func deployCommand(loaded *compose.Stack, prunes bool) string {
	command := "skep deploy --name " + loaded.Name + " compose.yaml"
	if slices.ContainsFunc(loaded.Services, func(s compose.Service) bool { return s.Build != nil }) {
		command += " --no-build"
	}
	if prunes {
		command += " --prune"
	}
	return command
}

// planStack completes the plan that deploys a loaded stack. With new variables, it can be applied even if no service
// changes, because only a deployment records that the stack has them.
func (c *caller) planStack(
	ctx context.Context, p *plan, form url.Values, loaded *compose.Stack, uploads map[string][]byte, o deploy.Options, hasNewVariables bool,
) (err error) {
	defer func() { err = loaded.Mask.Error(err) }()
	var log strings.Builder
	o.NoBuild, o.Out, o.Err = true, &log, &log
	d := deploy.New(c.Client, c.skep, loaded, o)
	if err := d.Prepare(ctx); err != nil {
		return model.Wrap(model.Invalid, err, "read the file")
	}
	stack, notes := d.Name(), slices.Concat(dependencyNotes(loaded), d.Conversions(), loaded.Notes, warning.Texts(d.Warnings()))
	answer, err := d.Plan(ctx)
	if err != nil {
		return err
	}
	for _, step := range answer.GetSteps() {
		switch {
		case step.GetAction() != specdiff.PlanLeave:
		case step.GetNote() == "": // the default names a flag
			step.Note = "it is not in the file: to remove it, select the checkbox above"
		case o.KeepImages:
			step.Note = "the file cannot define it, so it is neither updated nor removed"
		}
	}
	apply := func(ctx context.Context) (string, error) {
		// It takes moments, and closing the page must not leave the objects of a stack without its services.
		if err := c.submit(context.WithoutCancel(ctx), d, answer.GetId()); err != nil {
			return "", loaded.Mask.Error(fmt.Errorf("%w\n%s", err, strings.TrimSpace(log.String())))
		}
		return "", nil
	}
	p.show(answer, apply)
	if answer.GetSupersedes() && !planfmt.Refused(answer) {
		p.Apply, notes = apply, append(notes, "this replaces the unfinished deployment of "+stack)
	}
	if hasNewVariables && p.Apply == nil && !planfmt.Refused(answer) {
		p.Apply, notes = apply, append(notes, "the stored variables change no service: the deployment only records that they are applied")
	}
	p.askToAccept(form, answer, d.Warnings(), "--accept")
	if len(p.Lines) == 0 && len(notes) > 0 && p.Apply == nil {
		p.Lines = []planfmt.Line{{Text: "Nothing would change."}}
	}
	for _, n := range notes {
		p.Lines = append(p.Lines, planfmt.Line{Text: n})
	}
	if len(uploads) > 0 {
		p.Lines = append(p.Lines, planfmt.Line{Text: "read with " + strings.Join(slices.Sorted(maps.Keys(uploads)), ", ")})
	}
	return nil
}

// askToAccept makes a deployment depend on the user's consent to the changes that need it. The consent holds only for
// the texts that the user has seen. flag is as for askConsent.
func (p *plan) askToAccept(form url.Values, answer *skepv1.StackPlan, ofFiles []warning.Warning, flag string) {
	var texts []string
	for _, c := range answer.GetConsents() {
		texts = append(texts, capitalized(c.GetText()))
	}
	for _, w := range warning.Filter(ofFiles, warning.Warning.NeedsConsent) {
		texts = append(texts, capitalized(w.Message()))
	}
	if len(texts) == 0 || p.Apply == nil {
		return
	}
	all := strings.Join(texts, "\n\n")
	p.Warning = strings.TrimSpace(p.Warning + "\n\n" + all)
	subject := fmt.Sprintf("%x", sha256.Sum256([]byte(all)))
	p.askConsent(form, consent{Name: acceptField, Label: "Accept these changes", Subject: subject}, flag)
}

// dependencyNotes describes which services wait for others.
func dependencyNotes(stack *compose.Stack) (notes []string) {
	for _, s := range stack.Services {
		var waits []string
		for _, other := range stack.Services {
			switch {
			case !slices.Contains(s.After, other.Key):
			case slices.Contains(s.AfterEnd, other.Key) || other.IsJob():
				waits = append(waits, other.Spec.Name+" has completed")
			default:
				waits = append(waits, other.Spec.Name+" is ready")
			}
		}
		if len(waits) > 0 {
			notes = append(notes, fmt.Sprintf("%s waits until %s", s.Spec.Name, strings.Join(waits, " and ")))
		}
	}
	return notes
}

// filesField is the field by which forms send files that a compose file names.
const filesField = "files"

// readUploads returns files that came with a form, by the paths that the browser gives them.
func readUploads(sent []*multipart.FileHeader) (map[string][]byte, error) {
	files := map[string][]byte{}
	for _, header := range sent {
		name := header.Filename // without folders
		if _, params, err := mime.ParseMediaType(header.Header.Get("Content-Disposition")); err == nil {
			name = cmp.Or(params["filename"], name)
		}
		f, err := header.Open()
		if err != nil {
			return nil, fmt.Errorf("read %s: %w", name, err)
		}
		data, err := io.ReadAll(f)
		if err := errors.Join(err, f.Close()); err != nil {
			return nil, fmt.Errorf("read %s: %w", name, err)
		}
		files[name] = data
	}
	return files, nil
}

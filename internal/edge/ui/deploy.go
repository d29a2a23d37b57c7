package ui

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"mime"
	"mime/multipart"
	"net/url"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/compose"
	"github.com/skep-dev/skep/internal/edge/deploy"
	"github.com/skep-dev/skep/internal/edge/planfmt"
)

// LoadCompose parses an uploaded compose file. name is the stack's name, or "" to take it from the file. files holds
// the files uploaded with it, by relative path.
type LoadCompose func(ctx context.Context, file, name string, files map[string][]byte) (*compose.Stack, error)

// planDeploy deploys a compose file.
func planDeploy(ctx context.Context, c *caller, form url.Values) (*plan, error) {
	file, name := strings.ReplaceAll(form.Get("file"), "\r\n", "\n"), strings.TrimSpace(form.Get("name"))
	p := &plan{Title: "Deploy a stack", Back: "stacks", Fields: []field{
		{Name: "name", Label: "Stack name, if the file does not set one", Type: "text", Value: name},
		{
			Name: "file", Label: "Compose file: paste it here, or drop it with the files that it references, or drop their folder",
			Type: "textarea", Value: file,
		},
		{Name: filesField, Label: "Referenced files, such as env files", Type: "file"},
	}}
	if strings.TrimSpace(file) == "" {
		p.Lines = []planfmt.Line{{Text: "The plan appears here as soon as there is a file."}}
		return p, nil
	}
	uploads, err := readUploads(c.files)
	if err != nil {
		return p, err
	}
	loaded, err := c.loadCompose(ctx, file, name, uploads)
	if err != nil {
		return p, model.Wrap(model.Invalid, err, "read the file")
	}
	var log strings.Builder
	d := deploy.New(c.Client, c.skep, loaded, deploy.Options{NoBuild: true, Out: &log, Err: &log})
	if err := d.Prepare(ctx); err != nil {
		return p, model.Wrap(model.Invalid, err, "read the file")
	}
	stack, notes := d.Name(), slices.Concat(dependencyNotes(loaded), loaded.Notes, d.Warnings())
	p.Title, p.Back, p.Command = "Deploy "+stack, "stack?name="+url.QueryEscape(stack), "skep deploy --name "+stack+" compose.yaml"
	answer, err := d.Plan(ctx)
	if err != nil {
		return p, err
	}
	at, err := c.follow()
	if err != nil {
		return p, err
	}
	waits, durable := len(dependencyNotes(loaded)) > 0, at.Snapshot().Allows(model.LevelEvents)
	if waits && !durable {
		notes = append(notes, "keep this page open until the deployment ends: the leader can run it only when all managers run Skep "+
			model.SinceVersion(model.LevelEvents))
	}
	apply := func(ctx context.Context) (_ string, err error) {
		if !waits {
			ctx = context.WithoutCancel(ctx) // it takes moments, and closing the page must not leave half a stack
		}
		if d.LeaderDeploys() || waits && durable {
			err = c.submit(ctx, d, answer.GetId())
		} else {
			err = d.Apply(ctx, answer.GetId())
		}
		if err != nil {
			return "", fmt.Errorf("%w\n%s", err, strings.TrimSpace(log.String()))
		}
		return "", nil
	}
	p.show(answer, apply)
	if answer.GetSupersedes() && !planfmt.Refused(answer) {
		p.Apply, notes = apply, append(notes, "this replaces the unfinished deployment of "+stack)
	}
	for _, n := range notes {
		p.Lines = append(p.Lines, planfmt.Line{Text: n})
	}
	if len(uploads) > 0 {
		p.Lines = append(p.Lines, planfmt.Line{Text: "read with " + strings.Join(slices.Sorted(maps.Keys(uploads)), ", ")})
	}
	return p, nil
}

// dependencyNotes describes which services wait for others.
func dependencyNotes(stack *compose.Stack) (notes []string) {
	for _, s := range stack.Services {
		var waits []string
		for _, other := range stack.Services {
			switch {
			case !slices.Contains(s.After, other.Key):
			case slices.Contains(s.AfterEnd, other.Key) || other.Spec.Mode.ReplicatedJob != nil || other.Spec.Mode.GlobalJob != nil:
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

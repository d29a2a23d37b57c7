package projectfiles

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// Plan says what becomes of each relative source of a stack.
type Plan struct {
	stack   *compose.Stack
	state   State
	project *project  // open during New
	sources []*source // a directory precedes what is below it
	// targets has the paths at which each service has a mount, a config or a secret.
	targets map[string][]string
	objects map[string]object
	// seeds has the initial files of each volume, by the path that it replaces.
	seeds    map[string]seed
	records  []*skepv1.ProjectVolume
	warnings []warning.Warning
}

// New reads the relative sources of a stack and decides what they become. Its error lists all that cannot be converted,
// or else the changes that would not reach the services.
func New(ctx context.Context, stack *compose.Stack, state State) (_ *Plan, err error) {
	p := &Plan{
		stack: stack, state: state, sources: sourcesOf(stack),
		targets: map[string][]string{}, objects: map[string]object{}, seeds: map[string]seed{},
	}
	if len(p.sources) == 0 {
		return p, nil
	}
	p.project, err = openProject(ctx, stack.Dir, state.Checkout)
	if err != nil {
		return nil, fmt.Errorf("read the project's files: %w", err)
	}
	defer p.project.root.Close() //nolint:errcheck // only read from
	if err := p.convert(); err != nil {
		return nil, fmt.Errorf("the project's files cannot be copied, and nothing was changed\n%w", err)
	}
	if err := p.compareVolumes(); err != nil {
		return nil, err
	}
	for _, s := range p.sources {
		p.warnOfDifferences(s)
		p.warnOfHiddenData(s)
	}
	return p, nil
}

func (p *Plan) convert() error {
	for _, service := range p.stack.Services {
		p.targets[service.Key] = targetsOf(containerOf(service.Spec))
	}
	// A nested directory may hold the data of development, which must not count against the one above it.
	mayHoldData := func(name string) bool { return p.isNested(p.at(name)) && p.at(name).entry.As != compose.AsCopy }
	for _, s := range p.sources {
		s.local, s.readErr = p.read(s, readOptions{keepLinks: true, skip: mayHoldData})
	}
	p.findHostPaths()
	var errs []error
	for _, s := range p.sources {
		if err := p.decide(s); err != nil {
			errs = append(errs, s.wrap(err))
		}
		p.nest(s)
	}
	for _, s := range p.sources {
		if err := p.generate(s); err != nil {
			errs = append(errs, s.wrap(err))
		}
	}
	return errors.Join(append(errs, p.checkTotal())...)
}

// Warnings says where the services will see something else than with bind mounts.
func (p *Plan) Warnings() []warning.Warning { return p.warnings }

func (p *Plan) warn(code warning.Code, format string, values ...any) {
	w := warning.Warning{Code: code, Text: fmt.Sprintf(format, values...)}
	w.Text = w.String()
	if !slices.Contains(p.warnings, w) {
		p.warnings = append(p.warnings, w)
	}
}

// Records returns what the swarm must store before the services are deployed.
func (p *Plan) Records() []*skepv1.ProjectVolume { return p.records }

// volumeOf returns the name of the volume that replaces a path.
func (p *Plan) volumeOf(top string) string { return Name(p.stack.Name, top) }

// holdsSingleFile reports whether the volume for a path replaces a file.
func (p *Plan) holdsSingleFile(top string) bool {
	if volume := p.volumeOf(top); p.state.exists(volume) {
		return p.state.Records[volume].GetSingleFile()
	}
	return p.at(top) != nil && p.at(top).local.isFile()
}

// inVolume returns where the volume for top has a path of the project; "" is its root.
func (p *Plan) inVolume(top, name string) string {
	if p.holdsSingleFile(top) {
		return path.Base(top)
	}
	return below(top, name)
}

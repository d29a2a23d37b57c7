package projectfiles

import (
	"archive/tar"
	"bytes"
	"fmt"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/core/model/secretspec"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// object is a generated config or secret.
type object struct {
	name, path string
	data       []byte
	secret     bool
	// stored is set for a secret that stays as the swarm has it.
	stored bool
}

func (p *Plan) annotations(o object) swarm.Annotations {
	return swarm.Annotations{Name: o.name, Labels: map[string]string{stackname.Label: p.stack.Name, volumespec.FilesSourceLabel: o.path}}
}

// generate adds the configs and secrets of a source.
func (p *Plan) generate(s *source) (err error) {
	var list []object
	if s.top != "" {
		list, err = p.seed(s)
	} else if s.kind == asCopies {
		list = p.copies(s.local)
	}
	for i := 0; err == nil && i < len(list); i++ {
		err = p.add(list[i])
	}
	return err
}

// copies returns an object for each file of a tree.
func (p *Plan) copies(t tree) (list []object) {
	for _, e := range t {
		if e.dir {
			continue
		}
		declared := slices.ContainsFunc(p.stack.Secrets, func(s compose.Secret) bool { return bytes.Equal(s.Spec.Data, e.data) })
		secret := len(e.data) > 0 && (declared || e.confidential())
		list = append(list, object{name: Name(p.stack.Name, e.path), path: e.path, data: e.data, secret: secret})
	}
	return list
}

// copyOf returns the object that holds a file.
func (p *Plan) copyOf(e entry) object { return p.objects[strings.ToLower(Name(p.stack.Name, e.path))] }

func (p *Plan) add(o object) error {
	key := strings.ToLower(o.name) // as the swarm compares names
	kind, limit := "config", secretspec.MaxConfig
	declared := slices.ContainsFunc(p.stack.Configs, func(c compose.Config) bool { return strings.EqualFold(c.Spec.Name, key) })
	if o.secret {
		kind, limit = "secret", secretspec.MaxSecret
		declared = slices.ContainsFunc(p.stack.Secrets, func(s compose.Secret) bool { return strings.EqualFold(s.Spec.Name, key) })
	}
	switch other, taken := p.objects[key]; {
	case declared || taken && other.path != o.path:
		return fmt.Errorf("%s would be the %s %s, but the stack has another of that name: rename the file", Shown(o.path), kind, o.name)
	case len(o.data) > limit:
		return fmt.Errorf("%s has %d KiB, and a %s must have less than %d KiB: copy it into an image with `build`",
			Shown(o.path), len(o.data)>>10, kind, (limit+1)>>10)
	}
	p.objects[key] = o
	return nil
}

func (p *Plan) checkTotal() error {
	total := 0
	for _, o := range p.objects {
		total += len(o.data)
	}
	if total <= maxTotal {
		return nil
	}
	return fmt.Errorf("the mounted files have %d KiB together, and a stack may have %d KiB: copy the largest into an image with `build`",
		total>>10, maxTotal>>10)
}

// seed returns the secrets with the initial files of a source's volume. Once the stack has used the volume, they stay
// as they are, so that its services do not restart.
func (p *Plan) seed(s *source) (list []object, err error) {
	volume := Name(p.stack.Name, s.top)
	if _, done := p.seeds[volume]; done {
		return nil, nil
	}
	switch inUse := p.state.exists(volume) && len(p.state.users(volume)) > 0; {
	case inUse:
		for i := range p.state.seedParts(volume) {
			part := p.seedPart(s.top, i, nil)
			part.stored = true
			list = append(list, part)
		}
	case s.kind == asVolume: // a node ignores the seed if it still has the volume
		list, err = p.pack(s)
	}
	p.seeds[volume] = nil
	for _, o := range list {
		p.seeds[volume] = append(p.seeds[volume], o.name)
	}
	return list, err
}

func (p *Plan) seedPart(dir string, i int, data []byte) object {
	return object{name: Name(p.stack.Name, fmt.Sprintf("%s.seed%d", dir, i+1)), path: dir, data: data, secret: true}
}

// pack returns the local files of a directory as the parts of a tar archive, which is the same for every checkout.
func (p *Plan) pack(s *source) (parts []object, _ error) {
	if len(s.local) <= 1 {
		return nil, nil
	}
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	for _, e := range s.local[1:] {
		h := &tar.Header{Typeflag: tar.TypeReg, Name: below(s.path, e.path), Size: int64(len(e.data)), Mode: 0o644}
		if e.dir {
			h.Typeflag = tar.TypeDir
		}
		if e.dir || e.executable {
			h.Mode = 0o755
		}
		if e.private {
			h.Mode &= 0o700
		}
		if err := w.WriteHeader(h); err != nil {
			return nil, err
		}
		if _, err := w.Write(e.data); err != nil {
			return nil, err
		}
	}
	if err := w.Close(); err != nil {
		return nil, err
	}
	for data := range slices.Chunk(archive.Bytes(), secretspec.MaxSecret) {
		parts = append(parts, p.seedPart(s.path, len(parts), data))
	}
	return parts, nil
}

package projectfiles

import (
	"archive/tar"
	"bytes"
	"fmt"
	"path"
	"slices"

	"github.com/skep-dev/skep/internal/core/model/secretspec"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
)

// This file packs the seeds of volumes and the files of scratch paths, as docs/format/seeds.md specifies.

// seed has the secrets with the initial files of a volume, and their targets.
type seed struct {
	parts   []object
	targets []string
	// files are its contents; nil if it stays as the swarm has it.
	files tree
}

// pack returns a tar archive of files. describe gives each its name and attributes.
func pack(files tree, describe func(entry) (string, attributes)) ([]byte, error) {
	if len(files) == 0 {
		return nil, nil
	}
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	for _, e := range files {
		name, a := describe(e)
		h := &tar.Header{Typeflag: tar.TypeReg, Name: name, Size: int64(len(e.data)), Mode: int64(a.mode), Linkname: e.link}
		if e.dir {
			h.Typeflag = tar.TypeDir
		} else if e.link != "" {
			h.Typeflag = tar.TypeSymlink
		}
		if a.uid != nil {
			h.Uid, h.Uname = int(*a.uid), fmt.Sprint(*a.uid)
		}
		if a.gid != nil {
			h.Gid, h.Gname = int(*a.gid), fmt.Sprint(*a.gid)
		}
		if err := w.WriteHeader(h); err != nil {
			return nil, err
		}
		if _, err := w.Write(e.data); err != nil {
			return nil, err
		}
	}
	err := w.Close()
	return archive.Bytes(), err
}

// packV1 returns the seed that Skep 1.0 made of a directory: without links, owners and most modes.
func (p *Plan) packV1(s *source) ([]byte, error) {
	files, err := p.read(s, readOptions{})
	if err != nil || files.missing() {
		return nil, err
	}
	return pack(files[1:], func(e entry) (string, attributes) {
		a := e.plain()
		if e.private {
			a.mode &= 0o700
		}
		return below(s.path, e.path), a
	})
}

// packV2 returns the seed of a volume. It equals that of packV1 if the files need nothing more.
func (p *Plan) packV2(top string, files tree) ([]byte, error) {
	if root := files[0]; root.dir && p.withStated(root, root.attributes) == root.plain() {
		files = files[1:]
	}
	return pack(files, func(e entry) (string, attributes) {
		return path.Join(".", p.inVolume(top, e.path)), p.withStated(e, e.attributes)
	})
}

// split returns an archive as secrets. role is a part of their names.
func (p *Plan) split(source, role string, archive []byte) (parts []object) {
	for data := range slices.Chunk(archive, secretspec.MaxSecret) {
		parts = append(parts, p.part(source, role, len(parts), data))
	}
	return parts
}

func (p *Plan) part(source, role string, i int, data []byte) object {
	return object{name: p.objectName(fmt.Sprintf("%s.%s%d", source, role, i+1), true), path: source, data: data, secret: true}
}

// seedOf returns the seed of a source's volume. Once the stack has used the volume, it stays as it is, so that the
// services do not restart.
func (p *Plan) seedOf(s *source) (result seed, _ error) {
	volume := p.volumeOf(s.top)
	exists := p.state.exists(volume)
	if exists && len(p.state.users(volume)) > 0 {
		result.targets = p.state.seedTargets(volume)
		for i := range result.targets {
			part := p.part(s.top, "seed", i, nil)
			part.stored = true
			result.parts = append(result.parts, part)
		}
		return result, nil
	}
	if s.kind != asVolume {
		return result, nil
	}
	result, err := p.newSeed(s)
	if !exists {
		return result, err
	}
	// A node ignores this seed if it still has the volume, so files that cannot be read do not matter.
	for i := range result.targets {
		result.targets[i] += spareSuffix
	}
	return result, nil
}

func (p *Plan) newSeed(s *source) (seed, error) {
	files, err := p.read(s, readOptions{keepLinks: true})
	if err != nil {
		return seed{}, err
	}
	files = p.withDeclaredDirectories(s, files)
	archive, err := p.packV2(s.path, files)
	if err != nil {
		return seed{}, err
	}
	suffix := volumespec.SeedV2
	v1, err := p.packV1(s)
	if err == nil && bytes.Equal(v1, archive) {
		suffix = ""
	}
	result := seed{parts: p.split(s.path, "seed", archive), files: files}
	for i := range result.parts {
		result.targets = append(result.targets, fmt.Sprintf("%s/%s/%02d%s", volumespec.SeedDir, p.volumeOf(s.path), i+1, suffix))
	}
	return result, nil
}

// withDeclaredDirectories adds the missing directories that a source and the entries of its kind below it name. Git
// stores no empty directory.
func (p *Plan) withDeclaredDirectories(s *source, files tree) tree {
	for _, inner := range p.within(s.path) {
		sameStorage := inner.top == s.top && inner.kind != asCopies
		if inner != s && (!inner.declared() || !sameStorage || inner.namesFile()) {
			continue
		}
		for _, dir := range slices.Backward(append([]string{inner.path}, parents(inner.path)...)) {
			if len(dir) >= len(s.path) && files.find(dir) == nil {
				files = append(files, emptyDirectoryAt(dir))
			}
		}
	}
	return files
}

// packScratch returns the secrets with the files of a scratch path. They are the same for every checkout, because a
// change replaces the tasks.
func (p *Plan) packScratch(s *source) ([]object, error) {
	archive, err := pack(p.withDeclaredDirectories(s, s.local), func(e entry) (string, attributes) {
		return path.Join(volumespec.ScratchEntry, below(s.path, e.path)), p.withStated(e, e.plain())
	})
	return p.split(s.path, "scratch", archive), err
}

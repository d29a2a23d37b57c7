package compose

import (
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/storage/hostpath"
)

// extensionKey has Skep's settings in a compose file.
const extensionKey = "x-skep"

// FileKind is what a path of the project becomes.
type FileKind string

// The values of FileKind.
const (
	AsCopy    FileKind = "copy"    // read-only, and follows the release
	AsVolume  FileKind = "volume"  // writable, and kept
	AsScratch FileKind = "scratch" // writable, follows the release, and is discarded with the task
)

// FileEntry is an entry of x-skep.files.
type FileEntry struct {
	As FileKind
	// Mode, UID and GID apply to the path and everything below it. They are nil unless the entry states them.
	Mode, UID, GID *uint32
}

// readExtension reads x-skep.
func (s *Stack) readExtension(p *types.Project, written spellings) error {
	settings, _ := p.Extensions[extensionKey].(map[string]any)
	for _, key := range slices.Sorted(maps.Keys(settings)) {
		if key != "files" {
			s.Notes = append(s.Notes, fmt.Sprintf("x-skep: %q has no effect: the only key is files", key))
		}
	}
	for _, key := range slices.Sorted(maps.Keys(p.Services)) {
		if p.Services[key].Extensions[extensionKey] != nil {
			s.Notes = append(s.Notes, fmt.Sprintf("services.%s.x-skep has no effect: move it to the top level of the file", key))
		}
	}
	files, given := settings["files"]
	s.CopyFiles = given
	entries, isMap := files.(map[string]any)
	if !isMap {
		if given && files != volumespec.FilesCopy {
			return fmt.Errorf("x-skep.files: %v must be %s, or entries such as `./config: volume`", files, volumespec.FilesCopy)
		}
		return nil
	}
	mounted := slices.Concat(s.Binds, written.binds(p.WorkingDir, p.DisabledServices))
	s.Files = map[string]FileEntry{}
	var errs []error
	for _, key := range slices.Sorted(maps.Keys(entries)) {
		if err := s.addFileEntry(key, entries[key], mounted); err != nil {
			errs = append(errs, fmt.Errorf("x-skep.files: %q: %w", key, err))
		}
	}
	return errors.Join(errs...)
}

func (s *Stack) addFileEntry(key string, value any, mounted []Bind) (err error) {
	name := path.Clean(strings.ReplaceAll(key, `\`, "/"))
	if _, taken := s.Files[name]; taken {
		return errors.New("another entry names the same path: remove one")
	}
	if !slices.ContainsFunc(mounted, func(b Bind) bool { return b.Relative && hostpath.Within(b.Path, name) }) {
		return errors.New("no service mounts this path of the project, or a directory above it: write it relative to the " +
			"compose file, or remove the entry")
	}
	s.Files[name], err = parseFileEntry(value)
	return err
}

func parseFileEntry(value any) (e FileEntry, err error) {
	fields, isLong := value.(map[string]any)
	if !isLong {
		fields = map[string]any{"as": value}
	}
	for _, key := range slices.Sorted(maps.Keys(fields)) {
		switch key {
		case "as":
			e.As = FileKind(fmt.Sprint(fields[key]))
		case "mode":
			e.Mode, err = parseFileMode(fields[key])
		case "owner":
			e.UID, e.GID, err = parseFileOwner(fmt.Sprint(fields[key]))
		default:
			err = fmt.Errorf("%q is not a key of an entry: use as, mode and owner", key)
		}
		if err != nil {
			return e, err
		}
	}
	if !slices.Contains([]FileKind{AsCopy, AsVolume, AsScratch}, e.As) {
		return e, errors.New(`write copy, volume or scratch, alone or as in {as: copy, mode: "0600", owner: "999"}`)
	}
	return e, nil
}

// parseFileMode refuses a number, because YAML has then lost whether it was octal.
func parseFileMode(value any) (*uint32, error) {
	text, _ := value.(string)
	mode, err := strconv.ParseUint(strings.TrimPrefix(text, "0o"), 8, 9)
	if err != nil {
		return nil, errors.New(`write the mode in quotes, as an octal number up to "0777"`)
	}
	return new(uint32(mode)), nil
}

func parseFileOwner(text string) (uid, gid *uint32, _ error) {
	ids := make([]*uint32, 2)
	for i, part := range strings.SplitN(text, ":", len(ids)) {
		id, err := strconv.ParseUint(part, 10, 31)
		if err != nil {
			return nil, nil, fmt.Errorf(`owner %q must be numeric, as in "999" or "999:999": the command id in a container shows the numbers`, text)
		}
		ids[i] = new(uint32(id))
	}
	return ids[0], ids[1], nil
}

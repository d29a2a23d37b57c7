package compose

import (
	"bytes"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"

	"github.com/compose-spec/compose-go/v2/dotenv"
	"github.com/compose-spec/compose-go/v2/types"

	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/platform/textfile"
)

// registerEnvFormats makes the loader parse env_file and label_file as this package parses .env, and files in raw format
// as `docker stack deploy` parses all env files.
var registerEnvFormats = sync.OnceFunc(func() { //nolint:gochecknoglobals // the loader's table of formats is global
	dotenv.RegisterFormat(rawFormat, func(r io.Reader, name string, found map[string]string, lookup func(string) (string, bool)) error {
		data, err := io.ReadAll(r)
		if err != nil {
			return fmt.Errorf("read env file: %w", err)
		}
		return literal(name, data, found, lookup)
	})
	dotenv.RegisterFormat(dotenv.DotEnv, func(r io.Reader, name string, found map[string]string, lookup func(string) (string, bool)) error {
		data, err := io.ReadAll(r)
		if err != nil {
			return fmt.Errorf("read env file: %w", err)
		}
		return parseDotEnv(name, data, found, lookup)
	})
})

// parseDotEnv adds the variables of an env file to those found in earlier ones. The caller must listen for its notes.
func parseDotEnv(name string, data []byte, found map[string]string, lookup func(string) (string, bool)) error {
	data, err := textfile.Decode(name, data)
	if err != nil {
		return fmt.Errorf("read env file: %w", err)
	}
	if err := checkExpansion(name, data, found); err != nil {
		return fmt.Errorf("read env file: %w", err)
	}
	parse := func(lookup lookupFunc) (map[string]string, error) {
		return dotenv.ParseWithLookup(bytes.NewReader(data), lookup)
	}
	known := func(key string) (string, bool) {
		if value, ok := lookup(key); ok {
			return value, true
		}
		value, ok := found[key]
		return value, ok
	}
	heard, stop := listen()
	more, err := keepTags(parse, known)
	names, note := heard.unsetNames(), ""
	if err == nil && len(names) > 0 {
		note = unsetNote(name, names, parse, known)
	}
	stop()
	if err != nil {
		return fmt.Errorf("read env file %s: %w", name, withoutValues(err, data))
	}
	if note != "" {
		logUnset(note, names)
	}
	maps.Copy(found, more)
	return nil
}

// rawFormat is the name of the format in which quotes, # and $ are parts of a value.
const rawFormat = "raw"

// literal adds the variables of an env file with their values verbatim. A variable without a value is resolved
// through lookup.
func literal(name string, data []byte, found map[string]string, lookup func(string) (string, bool)) error {
	data, err := textfile.Decode(name, data)
	if err != nil {
		return fmt.Errorf("read env file: %w", err)
	}
	number := 0
	for line := range strings.Lines(string(data)) {
		number++
		line = strings.TrimLeft(strings.TrimRight(line, "\r\n"), " \t")
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		key, value, given := strings.Cut(line, "=")
		if key == "" || strings.ContainsAny(key, " \t") {
			return fmt.Errorf("read env file: %s: line %d has no name of a variable before the =", name, number)
		}
		if !given {
			value, given = lookup(key)
			if !given {
				continue
			}
		}
		found[key] = value
	}
	return nil
}

// readOtherwise reports the env files of services whose values `docker stack deploy` parses differently.
func readOtherwise(services any, values types.Mapping) []finding {
	var out []finding
	all, _ := services.(map[string]any)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		service, _ := all[name].(map[string]any)
		files, _ := service["env_file"].([]any)
		earlier := types.Mapping{}
		for i, one := range files {
			file, _ := one.(map[string]any)
			path, _ := file["path"].(string)
			if file["format"] == rawFormat {
				continue
			}
			if keys := differing(path, earlier, values.Resolve); len(keys) > 0 {
				out = append(out, finding{path: fmt.Sprintf("services.%s.env_file[%d]", name, i), said: fmt.Sprintf(
					"`docker stack deploy` gives other values to %s, as it takes quotes, # and $ literally; with `format: raw` beside the path, "+
						"`skep deploy` does, too", phrase.First(maxListed, keys))})
			}
		}
	}
	return out
}

// differing returns the variables of an env file whose values depend on the parser, and adds all to those of earlier
// files. Errors are reported when the environment is resolved.
func differing(path string, earlier types.Mapping, lookup func(string) (string, bool)) []string {
	data, err := os.ReadFile(path)
	if err != nil {
		return nil
	}
	ours, theirs := earlier.Clone(), earlier.Clone()
	if parseDotEnv(path, data, ours, lookup) != nil || literal(path, data, theirs, lookup) != nil {
		return nil
	}
	maps.Copy(earlier, ours)
	maps.DeleteFunc(ours, func(key, value string) bool { return theirs[key] == value })
	return slices.Sorted(maps.Keys(ours))
}

// readDotEnvFiles adds the variables of some env files to found. Their values may refer to the given variables.
func readDotEnvFiles(files []string, found, given types.Mapping) error {
	for _, file := range files {
		data, err := os.ReadFile(file)
		if err != nil {
			return fmt.Errorf("read env file: %w", err)
		}
		if err := parseDotEnv(file, data, found, given.Resolve); err != nil {
			return err
		}
	}
	return nil
}

package compose

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/compose-spec/compose-go/v2/cli"
	"github.com/compose-spec/compose-go/v2/consts"
	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/types"

	"github.com/skep-dev/skep/internal/platform/textfile"
)

// location holds the file paths and variables of a project.
type location struct {
	*cli.ProjectOptions

	// first are the variables that were known before the compose files were found.
	first types.Mapping
	// listed is set if COMPOSE_FILE named the files.
	listed bool
	found  []finding
	// dotEnv are the variables of the files .env.
	dotEnv types.Mapping
	// envFiles are the files with variables that were read.
	envFiles []string
}

// locate finds the compose files and variables in the order of Compose: the environment, then the env files or the
// .env of the working directory, which may set COMPOSE_FILE, then the .env beside the first compose file.
// Stored variables replace those of .env, and yield to the environment and to Options.EnvFiles.
func locate(o Options, stored map[string]string) (*location, error) {
	l := &location{dotEnv: types.Mapping{}}
	dotEnv := func(options *cli.ProjectOptions) error {
		l.envFiles = append(l.envFiles, options.EnvFiles...)
		if len(o.EnvFiles) > 0 {
			return readGivenEnvFiles(options, stored)
		}
		found := types.Mapping{}
		err := readDotEnvFiles(options.EnvFiles, found, options.Environment.Merge(stored))
		options.Environment.Merge(found)
		l.dotEnv.Merge(found)
		return err
	}
	options, err := cli.NewProjectOptions(o.Files, cli.WithEnv(o.Env), cli.WithEnvFiles(o.EnvFiles...), dotEnv)
	if err != nil {
		return nil, err
	}
	l.ProjectOptions, l.first = options, maps.Clone(options.Environment)
	l.listed = len(o.Files) == 0 && l.first[consts.ComposeFilePath] != ""
	if l.listed {
		if err := cli.WithConfigFileEnv(options); err != nil {
			return nil, err
		}
	}
	if err := cli.WithDefaultConfigPath(options); err != nil || len(o.EnvFiles) > 0 {
		return l, err
	}
	read := options.EnvFiles
	if err := cli.WithEnvFiles()(options); err != nil || slices.Equal(read, options.EnvFiles) {
		return l, err
	}
	if err := dotEnv(options); err != nil {
		return nil, err
	}
	if len(o.Files) == 0 && !l.listed && options.Environment[consts.ComposeFilePath] != "" {
		l.found = append(l.found, finding{path: consts.ComposeFilePath, said: fmt.Sprintf(
			"no effect in %s, which is not in the working directory: run the command in %s", options.EnvFiles[0],
			filepath.Dir(options.EnvFiles[0]))})
	}
	return l, nil
}

// readGivenEnvFiles adds the variables of Options.EnvFiles, and the stored ones that those files do not set.
func readGivenEnvFiles(options *cli.ProjectOptions, stored types.Mapping) error {
	found, others := types.Mapping{}, stored.Clone()
	if len(stored) > 0 { // a reference to a variable of the files must not get the stored value
		if err := readDotEnvFiles(options.EnvFiles, found, options.Environment.Clone().Merge(stored)); err != nil {
			return err
		}
		maps.DeleteFunc(others, func(name, _ string) bool { _, isSet := found[name]; return isSet })
		clear(found)
	}
	err := readDotEnvFiles(options.EnvFiles, found, options.Environment.Merge(others))
	options.Environment.Merge(found)
	return err
}

// givenName returns the name that --name or COMPOSE_PROJECT_NAME sets, or "".
func (l *location) givenName(o Options) (string, error) {
	name := cmp.Or(o.Name, l.Environment[consts.ComposeProjectName])
	switch {
	case name == loader.NormalizeProjectName(name):
		return name, nil
	case o.Name == "":
		return "", fmt.Errorf("%s=%q is not a valid name of a stack: use only a-z, 0-9, _ and -, or set the name with --name",
			consts.ComposeProjectName, name)
	}
	return "", fmt.Errorf("%q is not a valid name of a stack: use only a-z, 0-9, _ and -", name)
}

// formerName returns the name that Skep derived before 0.6.0, when it ignored COMPOSE_PROJECT_NAME, COMPOSE_FILE and
// the .env of a parent directory. It is "" where that version found no file.
func (l *location) formerName(dir string, files []types.ConfigFile) string {
	if l.listed {
		found, err := cli.NewProjectOptions(nil, cli.WithDefaultConfigPath)
		if err != nil || len(found.ConfigPaths) == 0 {
			return ""
		}
		dir, files = filepath.Dir(found.ConfigPaths[0]), nil
		for _, path := range found.ConfigPaths {
			data, err := os.ReadFile(path)
			if err == nil {
				data, err = textfile.Decode(path, data)
			}
			if err != nil {
				return ""
			}
			files = append(files, types.ConfigFile{Content: data})
		}
	}
	return derivedName(dir, files, l.first)
}

// derivedName returns the name of a stack that only its files or their directory give.
func derivedName(dir string, files []types.ConfigFile, values types.Mapping) string {
	return loader.NormalizeProjectName(cmp.Or(declared(files, values), filepath.Base(dir)))
}

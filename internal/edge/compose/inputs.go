package compose

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
)

// Inputs are the files and profiles from which a stack was loaded.
type Inputs struct {
	// Files are the absolute paths of the compose files, or "-" for standard input. FoundFiles is set if the user has not
	// named them.
	Files      []string
	FoundFiles bool
	// EnvFiles have the variables of the project. FoundEnvFiles is set if the user has not named them.
	EnvFiles      []EnvFile
	FoundEnvFiles bool
	// Supplied has the variables whose values come from the environment or the swarm, whatever the env files say.
	Supplied map[string]bool
	// Profiles are the active profiles that a service lists. InactiveProfiles are those that the other services list.
	Profiles, InactiveProfiles []string
}

// EnvFile is a file with variables for the compose files.
type EnvFile struct {
	// Path is absolute.
	Path string
	// Variables are the sorted names, without the settings of Compose itself.
	Variables []string
}

func (s *source) inputs(o Options, p *types.Project) Inputs {
	in := Inputs{FoundFiles: len(o.Files) == 0 && !s.listed, FoundEnvFiles: len(o.EnvFiles) == 0, Supplied: map[string]bool{}}
	for _, file := range s.ConfigPaths {
		if file != "-" {
			file, _ = filepath.Abs(file) // the file was read
		}
		in.Files = append(in.Files, file)
	}
	defer s.heard.mute()()
	for _, file := range slices.Compact(s.envFiles) {
		found := types.Mapping{}
		if info, err := os.Stat(file); err == nil && info.Mode().IsRegular() { // a pipe can be read only once
			_ = readDotEnvFiles([]string{file}, found, s.Environment) // locate has reported errors
		}
		maps.DeleteFunc(found, func(name, _ string) bool { return strings.HasPrefix(name, "COMPOSE_") })
		file, _ = filepath.Abs(file)
		in.EnvFiles = append(in.EnvFiles, EnvFile{Path: file, Variables: slices.Sorted(maps.Keys(found))})
	}
	for name, value := range s.stored.Values {
		in.Supplied[name] = s.Environment[name] == value
	}
	for name := range types.NewMapping(o.Env) {
		in.Supplied[name] = true
	}
	in.Profiles = slices.DeleteFunc(profilesOf(p.Services), func(name string) bool {
		return !slices.Contains(p.Profiles, name) && !slices.Contains(p.Profiles, "*")
	})
	in.InactiveProfiles = profilesOf(p.DisabledServices)
	return in
}

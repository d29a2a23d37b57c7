// Package imported declares the records of the Compose projects that `skep import --project` has made stacks. A record
// says with which files, env files and profiles its project ran. The functions are pure.
package imported

import (
	"path"
	"slices"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/printable"
	"github.com/skep-dev/skep/internal/core/store"
)

// Stdin is the name of a compose file that has no path.
const Stdin = "-"

// Records declares the records, by the names of their stacks.
func Records() store.Collection[*skepv1.ImportedProject] {
	return store.Collection[*skepv1.ImportedProject]{Kind: model.ImportedProjectKind, Description: "the files of an imported project"}
}

// DeployCommand returns the command that deploys a project as its record describes it. It omits the project's .env, which
// is read anyway: as a flag, that file would override the stored variables.
func DeployCommand(p *skepv1.ImportedProject) string {
	words := []string{"skep", "deploy", "--name", p.GetStack()}
	if files := EnvFiles(p); !slices.Equal(files, []string{".env"}) {
		for _, file := range files {
			words = append(words, "--env-file", Locate(p, file))
		}
	}
	for _, profile := range p.GetProfiles() {
		words = append(words, "--profile", profile)
	}
	for _, key := range p.GetIdleServices() {
		words = append(words, "--except", key)
	}
	for _, file := range p.GetFiles() {
		words = append(words, Locate(p, file))
	}
	return printable.Command(words...)
}

// EnvFiles returns the paths of a project's env files.
func EnvFiles(p *skepv1.ImportedProject) (paths []string) {
	for _, f := range p.GetEnvFiles() {
		paths = append(paths, f.GetPath())
	}
	return paths
}

// Locate returns the absolute path of a project's file.
func Locate(p *skepv1.ImportedProject, file string) string {
	if file == Stdin || path.IsAbs(file) {
		return file
	}
	return path.Join(p.GetDirectory(), file)
}

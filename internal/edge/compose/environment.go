package compose

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/compose-spec/compose-go/v2/dotenv"
	"github.com/compose-spec/compose-go/v2/types"

	"github.com/skep-dev/skep/internal/core/warning"
)

// This file assembles the environment of each service from its env files, the stored variables and its key environment.

const (
	// envFileKey, below x-skep, has the value envFileStored in a stack whose older services take the stored variables.
	envFileKey, envFileStored = "env_file", "stored"
	// optIn is the advice for such services.
	optIn = "add `" + extensionKey + ": {" + envFileKey + ": " + envFileStored + "}` at the top level of the compose file"
)

// environments resolves the environments of a project's services.
type environments struct {
	*source

	project *types.Project
	trace   *trace
	// taggedEnv is the project's environment with the tags of the stored variables.
	taggedEnv types.Mapping
	// services has the state of each service, by key.
	services map[string]*serviceEnvironment
}

// serviceEnvironment is the environment of one service.
type serviceEnvironment struct {
	// name is that of the service in the swarm.
	name   string
	values types.MappingWithEquals
	// declared are the variables of its key environment.
	declared types.MappingWithEquals
	// secret are the variables that its label lists.
	secret []string
	// keepsValues is set for an older service that has not opted in to the stored variables.
	keepsValues bool
	// lacksDotEnv is set if the project's .env is one of its env files, and is missing.
	lacksDotEnv bool
	warnings    []warning.Warning
}

// resolveEnvironments sets the environment of each service of a project.
func (s *source) resolveEnvironments(o Options, p *types.Project) (*environments, error) {
	e := &environments{source: s, project: p, services: map[string]*serviceEnvironment{}}
	e.trace, e.taggedEnv = s.traceStored(o, p)
	for _, key := range slices.Sorted(maps.Keys(p.Services)) {
		if err := e.resolve(p.Services[key]); err != nil {
			return nil, err
		}
	}
	e.withholdSecrets()
	maps.DeleteFunc(e.trace.uses, func(at place, _ []string) bool { return at.section == "services" && e.services[at.key] == nil })
	for key, c := range p.Services {
		c.Environment = e.services[key].values
		p.Services[key] = c
	}
	return e, nil
}

func (e *environments) resolve(c types.ServiceConfig) error {
	entries, err := secretEntries(c)
	if err != nil {
		return err
	}
	one := &serviceEnvironment{name: e.project.Name + "_" + withoutDots(c.Name)}
	one.declared = c.Environment.Resolve(e.project.Environment.Resolve)
	e.services[c.Name] = one
	settings, _ := e.project.Extensions[extensionKey].(map[string]any)
	one.keepsValues = (e.stored.HasOldManager || e.stored.Services[one.name].IsOld) && settings[envFileKey] != envFileStored
	one.lacksDotEnv = slices.ContainsFunc(c.EnvFiles, e.isDotEnv) && !isFile(filepath.Join(e.dir, ".env"))
	if err := e.checkEnvFiles(c, one); err != nil {
		return err
	}
	stored := e.stored.Values
	if one.keepsValues {
		stored = nil
	}
	found, err := e.readEnvFiles(c, e.project.Environment, one.declared, stored)
	if err != nil {
		return fmt.Errorf("services.%s.env_file: %w", c.Name, err)
	}
	if slices.ContainsFunc(c.EnvFiles, e.isDotEnv) && len(e.dotEnv) == 0 { // as with --env-file; the notes compare it
		unmute := e.heard.mute()
		_ = readDotEnvFiles([]string{filepath.Join(e.dir, ".env")}, e.dotEnv, e.project.Environment) // it is missing or raw
		unmute()
	}
	e.traceEnvFiles(c, one, stored)
	for _, entry := range entries {
		if one.secret = append(one.secret, entry.Name); entry.Target != "" { // the label overrides env files
			delete(found, entry.Name)
		}
	}
	one.values = found.ToMappingWithEquals().OverrideBy(one.declared)
	if one.keepsValues && slices.ContainsFunc(c.EnvFiles, e.isDotEnv) {
		e.warnOfKeptValues(one)
	}
	return nil
}

// isDotEnv reports whether an env file is the project's .env.
func (e *environments) isDotEnv(f types.EnvFile) bool {
	return filepath.Clean(f.Path) == filepath.Join(e.dir, ".env")
}

// checkEnvFiles fails if a required env file is missing, unless the stored variables stand in for it.
func (e *environments) checkEnvFiles(c types.ServiceConfig, one *serviceEnvironment) error {
	for _, f := range c.EnvFiles {
		_, err := os.Stat(f.Path)
		if !errors.Is(err, fs.ErrNotExist) || !bool(f.Required) {
			continue
		}
		var advice string
		switch {
		case !e.isDotEnv(f):
			advice = "add the file; only the project's .env can be replaced by the variables that `skep env set` stores"
		case len(e.stored.Values) == 0:
			advice = fmt.Sprintf("add the file, or store its variables with `skep env set %s --env-file .env`", e.project.Name)
		case one.keepsValues:
			advice = fmt.Sprintf("%s, so it does not take the stored variables in its place: add the file, or %s", e.age(one), optIn)
		default:
			continue
		}
		return fmt.Errorf("services.%s.env_file: env file %s not found: %w\n%s", c.Name, f.Path, errors.Unwrap(err), advice)
	}
	return nil
}

// readEnvFiles returns the variables of the env files of a service. stored replace those of the project's .env.
func (e *environments) readEnvFiles(
	c types.ServiceConfig, project types.Mapping, declared types.MappingWithEquals, stored map[string]string,
) (types.Mapping, error) {
	known, found := project.Clone().Merge(declared.ToMapping()), types.Mapping{}
	for _, f := range c.EnvFiles {
		data, err := os.ReadFile(f.Path)
		if err == nil {
			err = dotenv.ParseWithFormat(bytes.NewReader(data), f.Path, found, known.Resolve, f.Format)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		if e.isDotEnv(f) {
			maps.Copy(found, stored)
		}
	}
	return found, nil
}

// traceEnvFiles adds the uses of stored variables in the env files of a service, which gets those in stored.
func (e *environments) traceEnvFiles(c types.ServiceConfig, one *serviceEnvironment, stored map[string]string) {
	if len(c.EnvFiles) == 0 || len(e.stored.Values)+len(e.trace.removed) == 0 {
		return
	}
	defer e.heard.mute()()
	declared, values := types.MappingWithEquals{}, map[string]string{}
	for name, value := range one.declared.ToMapping() {
		declared[name] = new(tagged(value, e.trace.uses[variablePlace(c.Name, name)]...))
	}
	for name, value := range stored {
		values[name] = tagged(value, name)
	}
	for _, name := range e.trace.removed {
		if !one.keepsValues {
			values[name] = tagged("", name)
		}
	}
	found, _ := e.readEnvFiles(c, e.taggedEnv, declared, values) // it has succeeded without the tags
	for name, value := range found {
		if _, isDeclared := one.declared[name]; !isDeclared {
			_, e.trace.uses[variablePlace(c.Name, name)] = untagged(value)
		}
	}
}

func variablePlace(service, name string) place {
	return place{"services", service, "environment." + name}
}

// age says why a service keeps its values.
func (e *environments) age(one *serviceEnvironment) string {
	if e.stored.HasOldManager {
		return "service " + one.name + " is in a swarm with a manager that is older than Skep 1.1.0"
	}
	return "service " + one.name + " was created before Skep 1.1.0"
}

// warnOfKeptValues names the stored variables that an older service does not get.
func (e *environments) warnOfKeptValues(one *serviceEnvironment) {
	ignored := slices.DeleteFunc(slices.Sorted(maps.Keys(e.stored.Values)), func(name string) bool {
		_, isDeclared := one.declared[name]
		return isDeclared || one.values[name] != nil && *one.values[name] == e.stored.Values[name]
	})
	if len(ignored) > 0 {
		one.warn(warning.VariableIgnored, "%s, so its env_file has only the values of the file .env, and not the stored ones of %s: "+
			"to use those, %s", e.age(one), some(ignored), optIn)
	}
}

func (one *serviceEnvironment) warn(code warning.Code, format string, values ...any) {
	w := warning.Warning{Code: code, Text: fmt.Sprintf(format, values...)}
	one.warnings = append(one.warnings, warning.Warning{Code: code, Text: w.String()})
}

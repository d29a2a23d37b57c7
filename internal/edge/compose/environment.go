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

// environments resolves the environments of a project's services.
type environments struct {
	*source

	project *types.Project
	trace   *trace
	// taggedEnv is the project's environment with the tags of the stored variables.
	taggedEnv types.Mapping
	// services has the state of each service, by key.
	services map[string]*serviceEnvironment
	// unused are the stored variables that no file uses.
	unused []string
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
	// fileValues are the variables that its env files alone would give it. They are nil unless DeployedService.IsOld.
	fileValues types.Mapping
	// lacksDotEnv is set if the project's .env is one of its env files, and is missing or has no variables.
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
	e.unused = e.unusedVariables()
	e.withholdSecrets()
	maps.DeleteFunc(e.trace.uses, func(at place, _ []string) bool { return at.section == "services" && e.services[at.key] == nil })
	for key, c := range p.Services {
		c.Environment = e.services[key].values
		p.Services[key] = c
	}
	return e, nil
}

// unusedVariables returns the stored variables that reach nothing, whichever profiles are active.
func (e *environments) unusedVariables() []string {
	for _, c := range e.project.DisabledServices {
		if slices.ContainsFunc(c.EnvFiles, e.isDotEnv) {
			return nil
		}
	}
	return slices.DeleteFunc(slices.Sorted(maps.Keys(e.stored.Values)), func(name string) bool {
		return e.trace.looked[name] || e.trace.uses.has(name)
	})
}

func (e *environments) resolve(c types.ServiceConfig) error {
	entries, err := secretEntries(c)
	if err != nil {
		return err
	}
	one := &serviceEnvironment{name: e.project.Name + "_" + withoutDots(c.Name)}
	one.declared = c.Environment.Resolve(e.project.Environment.Resolve)
	e.services[c.Name] = one
	if err := e.checkEnvFiles(c); err != nil {
		return err
	}
	found, err := e.readEnvFiles(c, e.project.Environment, one.declared, e.stored.Values)
	if err != nil {
		return fmt.Errorf("services.%s.env_file: %w", c.Name, err)
	}
	usesDotEnv, dotEnvPath := slices.ContainsFunc(c.EnvFiles, e.isDotEnv), filepath.Join(e.dir, ".env")
	if usesDotEnv && len(e.dotEnv) == 0 { // as with --env-file; the notes compare it
		unmute := e.heard.mute()
		_ = readDotEnvFiles([]string{dotEnvPath}, e.dotEnv, e.project.Environment) // it is missing or raw
		unmute()
	}
	one.lacksDotEnv = usesDotEnv && (len(e.dotEnv) == 0 || !isFile(dotEnvPath))
	e.traceEnvFiles(c, one)
	if e.stored.Services[one.name].IsOld {
		unmute := e.heard.mute()
		one.fileValues, _ = e.readEnvFiles(c, e.project.Environment, one.declared, nil) // the service does not depend on it
		unmute()
	}
	for _, entry := range entries {
		one.secret = append(one.secret, entry.Name)
		if entry.Target != "" { // the label overrides env files
			delete(found, entry.Name)
			delete(one.fileValues, entry.Name)
		}
	}
	one.values = found.ToMappingWithEquals().OverrideBy(one.declared)
	return nil
}

// isDotEnv reports whether an env file is the project's .env.
func (e *environments) isDotEnv(f types.EnvFile) bool {
	return filepath.Clean(f.Path) == filepath.Join(e.dir, ".env")
}

// checkEnvFiles fails if a required env file is missing, unless the stored variables stand in for it.
func (e *environments) checkEnvFiles(c types.ServiceConfig) error {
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

// traceEnvFiles adds the uses of stored variables in the env files of a service.
func (e *environments) traceEnvFiles(c types.ServiceConfig, one *serviceEnvironment) {
	if len(c.EnvFiles) == 0 || len(e.stored.Values)+len(e.trace.removed) == 0 {
		return
	}
	defer e.heard.mute()()
	declared, values := types.MappingWithEquals{}, map[string]string{}
	for name, value := range one.declared.ToMapping() {
		declared[name] = new(tagged(value, e.trace.uses[variablePlace(c.Name, name)]...))
	}
	for name, value := range e.stored.Values {
		values[name] = tagged(value, name)
	}
	for _, name := range e.trace.removed {
		values[name] = tagged("", name)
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

// overridesOf returns the variables of a service's env files that the stored ones replace or withhold.
func (e *environments) overridesOf(stack *Stack, key string) (list []Override) {
	one := e.services[key]
	entries, _ := secretEntries(e.project.Services[key]) // resolve has checked them
	for _, name := range slices.Sorted(maps.Keys(one.fileValues)) {
		fileValue, value := one.fileValues[name], one.values[name]
		_, isDeclared := one.declared[name]
		if isDeclared || value != nil && *value == fileValue {
			continue
		}
		override := Override{Name: name, FileValue: fileValue}
		if fileValue != "" && slices.Contains(one.secret, name) {
			secret := stack.variableSecret(key, name, &fileValue, entries)
			override.FileSecret = &secret.Spec
		}
		list = append(list, override)
	}
	return list
}

// conflictsOf returns Service.Conflicts and Service.Inherited, for the env files that the user has named in place of .env.
func (e *environments) conflictsOf(key string, envFiles []string) (conflicts, inherited []string) {
	names := e.fromDotEnv(key)
	if len(envFiles) == 0 || len(names) == 0 {
		return nil, nil
	}
	defer e.heard.mute()()
	given := types.Mapping{}
	_ = readDotEnvFiles(envFiles, given, e.project.Environment) // locate has reported errors
	values := e.services[key].values.ToMapping()
	for _, name := range slices.Sorted(slices.Values(names)) {
		meant, isGiven := given[name]
		stored, isStored := e.stored.Values[name]
		switch value := values[name]; {
		case value != stored && value != e.dotEnv[name]: // a later env file has replaced it
		case isGiven && meant != value:
			conflicts = append(conflicts, name)
		case !isGiven && !isStored:
			inherited = append(inherited, name)
		}
	}
	return conflicts, inherited
}

func (one *serviceEnvironment) warn(code warning.Code, format string, values ...any) {
	w := warning.Warning{Code: code, Text: fmt.Sprintf(format, values...)}
	one.warnings = append(one.warnings, warning.Warning{Code: code, Text: w.String()})
}

package model

import (
	"path"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
)

// The largest data that a secret and a config may have, in bytes.
const (
	MaxSecret = 500*1024 - 1
	MaxConfig = 1000*1024 - 1
)

// TaskSecretID is the id of the value that a secret driver gave for one task alone.
func TaskSecretID(secretID, taskID string) string { return secretID + "." + taskID }

// Labels of the versions of secrets and configs.
const (
	// FormerSecretLabel is on a former value of a rotated secret, and has that secret's name.
	FormerSecretLabel = "skep.secret.former"
	// SecretVersionLabel has the number of a value.
	SecretVersionLabel = "skep.secret.version" //nolint:gosec // a label's name
	// FormerConfigLabel and ConfigVersionLabel are the same for configs.
	FormerConfigLabel  = "skep.config.former"
	ConfigVersionLabel = "skep.config.version"
)

const (
	// NoRestartLabel is on a service, and lists the secrets whose new values do not restart its tasks.
	NoRestartLabel = "skep.secret.no-restart"
	// SkippedLabel is on a task that rotations have skipped, and lists the ids of the values that it does without.
	SkippedLabel = "skep.secret.skipped"
)

// ListOf returns the entries of a label that is a list.
func ListOf(value string) []string {
	return strings.FieldsFunc(value, func(r rune) bool { return r == ',' || r == ' ' })
}

// NamesSecret reports whether an entry of NoRestartLabel means a secret: by its name, or by that of its file.
func NamesSecret(entry string, r *api.SecretReference) bool {
	return entry == r.GetSecretName() || entry == path.Base(r.GetFile().GetName())
}

// Spared reports whether a task, which may be nil, runs on although its service refers to a new value of a secret.
func Spared(spec *api.ServiceSpec, t *api.Task, r *api.SecretReference) bool {
	return slices.Contains(ListOf(t.GetAnnotations().GetLabels()[SkippedLabel]), r.GetSecretId()) ||
		slices.ContainsFunc(ListOf(spec.GetAnnotations().GetLabels()[NoRestartLabel]), func(entry string) bool { return NamesSecret(entry, r) })
}

// FormerValueOf returns the name of the secret that s, which may be nil, is a former value of; "" for other secrets.
func FormerValueOf(s *api.Secret) string {
	return s.GetSpec().GetAnnotations().GetLabels()[FormerSecretLabel]
}

package secretspec

import (
	"path"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
)

// The maximum sizes of secret and config data, in bytes.
const (
	MaxSecret = 500*1024 - 1
	MaxConfig = 1000*1024 - 1
)

// TaskSecretID is the id of the value that a secret driver gave for one task alone.
func TaskSecretID(secretID, taskID string) string { return secretID + "." + taskID }

// Labels of the versions of secrets and configs.
const (
	// FormerSecretLabel marks a previous value of a rotated secret, and holds that secret's name.
	FormerSecretLabel = "skep.secret.former"
	// SecretVersionLabel holds the version number of a value.
	SecretVersionLabel = "skep.secret.version" //nolint:gosec // a label's name
	// FormerConfigLabel and ConfigVersionLabel are the same for configs.
	FormerConfigLabel  = "skep.config.former"
	ConfigVersionLabel = "skep.config.version"
)

// VariableLabel marks a secret into which a deployment has moved a variable of a service, and holds the variable's name.
const VariableLabel = "skep.secret.variable"

// RemovedLabel marks a secret or config that a user has removed while an unfinished update needed it, and holds its name.
// Users do not see such an object.
const RemovedLabel = "skep.removed"

// IsRemoved reports whether an object, which may be nil, is a secret or config with RemovedLabel.
func IsRemoved(o model.Object) bool {
	switch o := o.(type) {
	case *api.Secret:
		return o.GetSpec().GetAnnotations().GetLabels()[RemovedLabel] != ""
	case *api.Config:
		return o.GetSpec().GetAnnotations().GetLabels()[RemovedLabel] != ""
	default:
		return false
	}
}

const (
	// NoRestartLabel is on a service, and lists the secrets whose new values do not restart its tasks.
	NoRestartLabel = "skep.secret.no-restart"
	// SkippedLabel marks a task that rotations have skipped, and lists the IDs of the values that it did not get.
	SkippedLabel = "skep.secret.skipped"
)

// ListOf splits a label value at commas and spaces.
func ListOf(value string) []string {
	return strings.FieldsFunc(value, func(r rune) bool { return r == ',' || r == ' ' })
}

// NamesSecret reports whether an entry of NoRestartLabel matches a secret, by its name or its file name.
func NamesSecret(entry string, r *api.SecretReference) bool {
	return entry == r.GetSecretName() || entry == path.Base(r.GetFile().GetName())
}

// Spared reports whether a task, which may be nil, keeps running although its service refers to a new secret value.
func Spared(spec *api.ServiceSpec, t *api.Task, r *api.SecretReference) bool {
	return slices.Contains(ListOf(t.GetAnnotations().GetLabels()[SkippedLabel]), r.GetSecretId()) ||
		slices.ContainsFunc(ListOf(spec.GetAnnotations().GetLabels()[NoRestartLabel]), func(entry string) bool { return NamesSecret(entry, r) })
}

// FormerValueOf returns the name of the secret that s, which may be nil, is a former value of; "" for other secrets.
func FormerValueOf(s *api.Secret) string {
	return s.GetSpec().GetAnnotations().GetLabels()[FormerSecretLabel]
}

// ReplacedIndex is the key of the indices in a secret's annotations with the digests of the values that were rotated.
const ReplacedIndex = "skep.replaced"

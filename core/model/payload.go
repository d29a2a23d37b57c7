package model

import "github.com/skep-dev/skep/api"

// The largest data that a secret and a config may have, in bytes.
const (
	MaxSecret = 500*1024 - 1
	MaxConfig = 1000*1024 - 1
)

// TaskSecretID is the id of the value that a secret driver gave for one task alone.
func TaskSecretID(secretID, taskID string) string { return secretID + "." + taskID }

// FormerSecretLabel is on a former value of a rotated secret, and has that secret's name.
const FormerSecretLabel = "skep.secret.former"

// FormerValueOf returns the name of the secret that s, which may be nil, is a former value of; "" for other secrets.
func FormerValueOf(s *api.Secret) string {
	return s.GetSpec().GetAnnotations().GetLabels()[FormerSecretLabel]
}

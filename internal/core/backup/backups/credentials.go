package backups

import (
	"encoding/pem"
	"regexp"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
)

// The variables in the secret of a REST target.
const (
	RESTUser     = "RESTIC_REST_USERNAME"
	RESTPassword = "RESTIC_REST_PASSWORD"
)

// SecretFormat describes the secret of a backend's targets.
func SecretFormat(backend Backend) string {
	switch backend {
	case S3:
		return "the lines AWS_ACCESS_KEY_ID=… and AWS_SECRET_ACCESS_KEY=…"
	case REST:
		return "the lines " + RESTUser + "=… and " + RESTPassword + "=…"
	case SFTP:
		return "a private SSH key without a passphrase, and the server's host keys as `ssh-keyscan HOST` prints them"
	default:
		return "nothing"
	}
}

var (
	s3Variable   = regexp.MustCompile(`^AWS_[A-Z0-9_]+$`)
	restVariable = regexp.MustCompile(`^(` + RESTUser + `|` + RESTPassword + `)$`)
	// hostKey matches a line of known_hosts or of a public key file. Lines with a marker, such as @revoked, do not match.
	hostKey = regexp.MustCompile(`^(?:[^@\s]\S*\s+)?(ssh-ed25519|ssh-rsa|ecdsa-sha2-nistp\d+)\s+(AAAA[A-Za-z0-9+/]+=*)(?:\s|$)`)
)

// ParseCredentials reads the secret of a target into a repository that has its location. Its errors do not quote the
// text.
func ParseCredentials(repo *skepv1.BackupRepository, text string) (err error) {
	switch backend := BackendOf(repo.GetLocation()); backend {
	case SFTP:
		repo.SshKey, repo.SshHostKeys, err = sshCredentials(text)
	case REST:
		repo.Environment, err = variables(text, backend, restVariable, RESTUser, RESTPassword)
	default:
		repo.Environment, err = variables(text, backend, s3Variable, "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")
	}
	return err
}

// variables reads lines of NAME=VALUE, as in an environment file or in one profile of AWS's credentials file.
func variables(text string, backend Backend, allowed *regexp.Regexp, user, password string) ([]string, error) {
	var list []string
	seen, number := map[string]bool{}, 0
	for line := range strings.Lines(text) {
		number++
		line = strings.TrimSpace(line)
		if line == "" || strings.ContainsAny(line[:1], "#;[") {
			continue
		}
		name, value, ok := strings.Cut(strings.TrimPrefix(line, "export "), "=")
		name, value = strings.ToUpper(strings.TrimSpace(name)), strings.TrimSpace(value)
		if name == "REGION" {
			name = "AWS_DEFAULT_REGION"
		}
		if len(value) >= 2 && value[0] == value[len(value)-1] && strings.ContainsAny(value[:1], `"'`) {
			value = value[1 : len(value)-1]
		}
		switch {
		case !ok || !allowed.MatchString(name) || strings.ContainsRune(value, 0):
			return nil, model.Errorf(model.Invalid, "line %d is not a setting of this kind of target, which needs %s", number, SecretFormat(backend))
		case seen[name]:
			return nil, model.Errorf(model.Invalid, "line %d sets %s a second time", number, name)
		}
		list, seen[name] = append(list, name+"="+value), value != ""
	}
	if !seen[user] || !seen[password] {
		return nil, model.Errorf(model.Invalid, "it needs %s", SecretFormat(backend))
	}
	return list, nil
}

// sshCredentials returns the private key in a text, and the host keys before and after it as TYPE BASE64.
func sshCredentials(text string) (key string, hostKeys []string, _ error) {
	before, _, _ := strings.Cut(text, "-----BEGIN ")
	block, after := pem.Decode([]byte(text))
	if block == nil || !strings.HasSuffix(block.Type, "PRIVATE KEY") || len(block.Headers) > 0 {
		return "", nil, model.Errorf(model.Invalid, "it needs %s", SecretFormat(SFTP))
	}
	for line := range strings.Lines(before + string(after)) {
		line = strings.TrimSpace(line)
		if line == "" || line[0] == '#' {
			continue
		}
		match := hostKey.FindStringSubmatch(line)
		if match == nil {
			return "", nil, model.Errorf(model.Invalid, "it has a line that is not a host key: it needs only %s", SecretFormat(SFTP))
		}
		hostKeys = append(hostKeys, match[1]+" "+match[2])
	}
	if len(hostKeys) == 0 {
		return "", nil, model.Errorf(model.Invalid, "it has no host key, which identifies the server: add the output of `ssh-keyscan HOST`")
	}
	return string(pem.EncodeToMemory(block)), hostKeys, nil
}

// CredentialsIn returns the credentials for a location that an environment has, as the text of a secret; "" if it has
// none.
func CredentialsIn(location string, getenv func(string) string) (text string) {
	names := map[Backend][]string{
		S3:   {"AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "AWS_DEFAULT_REGION"},
		REST: {RESTUser, RESTPassword},
	}[BackendOf(location)]
	for _, name := range names {
		if value := getenv(name); value != "" && getenv(names[0]) != "" {
			text += name + "=" + value + "\n"
		}
	}
	return text
}

// SameCredentials reports whether the text of a secret has all the credentials for a location that another has.
func SameCredentials(location, given, stored string) bool {
	a, b := &skepv1.BackupRepository{Location: location}, &skepv1.BackupRepository{Location: location}
	if ParseCredentials(a, given) != nil || ParseCredentials(b, stored) != nil {
		return false
	}
	differs := slices.ContainsFunc(a.GetEnvironment(), func(v string) bool { return !slices.Contains(b.GetEnvironment(), v) })
	return !differs && a.GetSshKey() == b.GetSshKey() && slices.Equal(a.GetSshHostKeys(), b.GetSshHostKeys())
}

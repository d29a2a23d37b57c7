package routes

import (
	"bytes"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// SecretNames returns the names that a secret in a label of a service may have, in the order in which they are tried.
// As in a compose file, the name of the stack can be left out.
func SecretNames(owners teams.Owners, service *api.Annotations, written string) []string {
	if written == "" {
		return nil
	}
	if stack := owners.StackOf(service); stack != "" {
		return []string{stack + "_" + written, written}
	}
	return []string{written}
}

// findSecret returns the secret that a label names. It looks up the name, not an ID, so that a rotation takes effect
// without a change of the service.
func findSecret(s *store.Snapshot, owners teams.Owners, service *api.Annotations, label, written string) (*api.Secret, error) {
	names := SecretNames(owners, service, written)
	for _, name := range names {
		secret := s.Secret(s.IDByName(model.Secrets, name))
		switch {
		case secret == nil || owners.Tenant(name) != owners.Tenant(service.GetName()): // as if it did not exist
		case secret.GetSpec().GetDriver() != nil || secret.GetSpec().GetTemplating() != nil:
			return nil, model.Invalidf("label %s: secret %s has a driver or a template, which only tasks can use: store the value itself",
				label, name)
		default:
			return secret, nil
		}
	}
	return nil, model.Invalidf("label %s: its stack has no secret %s: declare it under secrets in the compose file, "+
		"or run `skep secret create %s FILE`", label, written, names[0])
}

// bcryptHash matches the hashes that htpasswd -B writes. The router checks a password in at most about a second, which
// limits the cost to 14.
var bcryptHash = regexp.MustCompile(`^\$2[aby]\$(0[4-9]|1[0-4])\$[./A-Za-z0-9]{53}$`)

// ParseUsers reads lines of the form NAME:HASH, and returns the hashes by name. Errors never quote the data.
func ParseUsers(data []byte) (map[string]string, error) {
	users := map[string]string{}
	for i, line := range strings.Split(string(bytes.TrimPrefix(data, []byte("\ufeff"))), "\n") {
		line = strings.TrimSpace(line)
		if line == "" || line[0] == '#' {
			continue
		}
		name, hash, _ := strings.Cut(line, ":")
		switch {
		case strings.ContainsRune(line, 0) || strings.ToValidUTF8(line, "") != line:
			return nil, fmt.Errorf("line %d is not UTF-8 text: convert the file, for example with iconv", i+1)
		case name == "" || !bcryptHash.MatchString(hash):
			return nil, fmt.Errorf("line %d is not NAME:HASH with a bcrypt hash of cost 4 to 14: create it with `htpasswd -nB NAME`", i+1)
		case users[name] != "":
			return nil, fmt.Errorf("line %d repeats the name of an earlier line: remove one of them", i+1)
		}
		users[name] = hash
	}
	if len(users) == 0 {
		return nil, errors.New("it lists no user: add the output of `htpasswd -nB NAME`")
	}
	return users, nil
}

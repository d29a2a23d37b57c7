package secrets

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// envFile has the secret variables of a container, separated by NUL bytes. The container does not see it.
const envFile = "env"

// WriteEnv adds environment variables, as NAME=VALUE, to the files that Write has stored.
func (s Store) WriteEnv(id string, env []string) error {
	if len(env) == 0 {
		return nil
	}
	if err := os.WriteFile(filepath.Join(s.dir(id), envFile), []byte(strings.Join(env, "\x00")), 0o600); err != nil {
		return fmt.Errorf("write secret variables: %w", err)
	}
	return nil
}

// Env returns the variables that WriteEnv has stored. It fails if there are none.
func (s Store) Env(id string) ([]string, error) {
	if err := s.checkPresent(id); err != nil {
		return nil, err
	}
	data, err := os.ReadFile(filepath.Join(s.dir(id), envFile))
	if err != nil {
		return nil, fmt.Errorf("read secret variables: %w", err)
	}
	return strings.Split(string(data), "\x00"), nil
}

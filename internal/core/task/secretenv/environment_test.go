package secretenv

import (
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/api"
)

func withSecret(target string) *api.ContainerSpec {
	return &api.ContainerSpec{Secrets: []*api.SecretReference{
		{SecretId: "id", SecretName: "db_password", Target: &api.SecretReference_File{File: &api.FileTarget{Name: target}}},
	}}
}

func TestEnvironment(t *testing.T) {
	longest := strings.Repeat("x", MaxVariable-len("A="))
	environment := func(value string) ([]string, error) {
		return Environment([]Entry{{"BARE", ""}, {"A", "key"}}, withSecret("key"), map[string][]byte{"id": []byte(value)})
	}
	for value, want := range map[string]string{"a=b": "a=b", "a\n": "a", "a\n\n": "a\n", " a\nb ": " a\nb ", "\n": "", longest + "\n": longest} {
		if got, err := environment(value); err != nil || !slices.Equal(got, []string{"A=" + want}) {
			t.Errorf("%.20q becomes %.20q, %v", value, got, err)
		}
	}
	for value, want := range map[string]string{"xxxx\x00": "NUL byte", "xxxx\xff": "not UTF-8", longest + "x": "at most 131071 bytes"} {
		_, err := environment(value)
		if err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), "secret db_password") ||
			strings.Contains(err.Error(), "xxxx") {
			t.Errorf("%.20q: %v, want %q", value, err, want)
		}
	}
	if _, err := Environment([]Entry{{"A", "other"}}, withSecret("key"), nil); err == nil {
		t.Error("a task would start without its variable")
	}
}

func TestTargets(t *testing.T) {
	for _, tt := range []struct {
		entry, file string
		want        bool
	}{
		{"key", "key", true},
		{"key", "/run/secrets/key", true},
		{"/run/secrets/key", "key", true},
		{"/etc/key", "/etc/key", true},
		{"key", "/etc/key", false},
		{"db_password", "key", false},
	} {
		if got := (Entry{"A", tt.entry}).Secret(withSecret(tt.file)) != nil; got != tt.want {
			t.Errorf("target %s matches file %s: %v", tt.entry, tt.file, got)
		}
	}
}

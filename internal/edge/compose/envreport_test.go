package compose

import (
	"fmt"
	"strings"
	"testing"
)

func TestEnvFilesAreNotQuoted(t *testing.T) {
	for text, want := range map[string]string{
		"A=1\nHASH=$2y$10$sesame\n":       "the value of HASH refers to an unset variable",
		"A=${B:-1}\nHASH=\"${sesame}\"\n": "the value of HASH refers to an unset variable",
		"A=1\nexport HASH=x${sesame\n":    "the value of HASH has an invalid ${…}",
		"A=1\nHASH='sesame\nB=2\n":        "the value of HASH lacks its closing quote",
		"KEY=begin\nsesame+sesame\n":      "line 2: the name of a variable has an invalid character",
	} {
		check := func(t *testing.T, notes []string, err error) {
			t.Helper()
			if got := fmt.Sprint(notes, err); strings.Count(got, want) != 1 || strings.Contains(got, "sesame") {
				t.Errorf("%q: got %s, want %s", text, got, want)
			}
		}
		notes, err := ReadEnvFile("vars", []byte(text), map[string]string{}, nil)
		check(t, notes, err)
		for place, files := range map[string]map[string]string{
			".env":     {".env": text, "compose.yaml": "services: {a: {image: x}}"},
			"env_file": {"vars": text, "compose.yaml": "services: {a: {image: x, env_file: vars}}"},
			"both":     {".env": text, "compose.yaml": "services: {a: {image: x, env_file: .env}}"},
			"include":  {"vars": text, "compose.yaml": "include: [{path: a.yaml, env_file: vars}]", "a.yaml": "services: {a: {image: x}}"},
		} {
			t.Run(place, func(t *testing.T) {
				if s, err := loadFiles(t, files); err != nil {
					check(t, nil, err)
				} else {
					check(t, s.Notes, nil)
				}
			})
		}
	}
}

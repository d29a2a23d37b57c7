package secretspec

import (
	"regexp"
	"strings"
	"unicode"
)

const (
	// MinCompared is the length from which other settings are searched for the value of a secret.
	MinCompared = 6
	// maxCompared is the length up to which they are. Longer secrets are files.
	maxCompared = 4096
)

var urlPassword = regexp.MustCompile(`^\w[\w+.-]*://[^:/@\s]*:([^@\s]+)@`)

// Texts returns what to search other settings for: the value of a secret, and the password in it if it is a URL.
func Texts(data []byte) []string {
	if len(data) == 0 || len(data) > maxCompared {
		return nil
	}
	value := strings.TrimRight(string(data), "\n")
	if match := urlPassword.FindStringSubmatch(value); match != nil {
		return []string{value, match[1]}
	}
	return []string{value}
}

// IsWord reports whether a value has only letters. Such a password, like postgres, may also be the name of something else.
func IsWord(value string) bool { return strings.TrimFunc(value, unicode.IsLetter) == "" }

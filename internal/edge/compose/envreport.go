package compose

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/template"

	"github.com/skep-dev/skep/internal/core/phrase"
)

// This file replaces the parser's warnings and errors about an env file, which quote parts of values.

type parseFunc = func(lookupFunc) (map[string]string, error)

// unsetNote names the variables of an env file whose values refer to some unset ones.
func unsetNote(file string, unsetNames []string, parse parseFunc, lookup lookupFunc) string {
	const marker = "\x01unset\x01"
	values, _ := parse(func(name string) (string, bool) { // it has succeeded without the markers
		if slices.Contains(unsetNames, name) {
			return marker, true
		}
		return lookup(name)
	})
	maps.DeleteFunc(values, func(name, value string) bool {
		isInherited := value == marker && slices.Contains(unsetNames, name) // a line without a value
		return isInherited || !strings.Contains(value, marker)
	})
	subject := "a value"
	if len(values) > 0 {
		subject = "the value of " + phrase.First(maxListed, slices.Sorted(maps.Keys(values)))
	}
	return fmt.Sprintf("env file %s: %s refers to an unset variable, which is replaced with an empty string: "+
		"set that variable, or put the value in single quotes to keep its $", file, subject)
}

// withoutValues returns an error of the parser without the text that it quotes from the file.
func withoutValues(err error, data []byte) error {
	if invalid, ok := errors.AsType[*template.InvalidTemplateError](err); ok {
		return fmt.Errorf("%s has an invalid ${…}: correct it, or put the value in single quotes", valueThatHas(data, invalid.Template))
	}
	if _, start, ok := strings.Cut(err.Error(), ": unterminated quoted value "); ok {
		return fmt.Errorf("%s lacks its closing quote", valueThatHas(data, start))
	}
	if line, _, ok := strings.Cut(err.Error(), ": unexpected character "); ok {
		return fmt.Errorf("%s: the name of a variable has an invalid character: write NAME=VALUE, and quote a value of several lines", line)
	}
	return err
}

// valueThatHas describes the first value of an env file that begins with a text.
func valueThatHas(data []byte, text string) string {
	text, _, _ = strings.Cut(text, "\n")
	for _, m := range regexp.MustCompile(`(?m)^[ \t]*(?:export[ \t]+)?([\w.-]+)[ \t]*[=:][ \t]*(.*)`).FindAllStringSubmatch(string(data), -1) {
		if strings.HasPrefix(m[2], text) || strings.HasPrefix(m[2], `"`+text) {
			return "the value of " + m[1]
		}
	}
	return "a value"
}

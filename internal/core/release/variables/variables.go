// Package variables declares the variables that the swarm stores for the compose files of a stack, records who sets
// them and their previous values, and masks their values in messages. Its functions are pure.
package variables

import (
	"regexp"
	"strings"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// MaxBytes bounds the names and values of one stack. Their authors and their previous values each have as much again.
const MaxBytes = 256 << 10

var namePattern = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_]*$`)

// Records declares the variables, by stack.
func Records() store.Collection[*skepv1.StackVariables] {
	return store.Collection[*skepv1.StackVariables]{Kind: model.VariablesKind, Description: "the variables of a stack's compose files"}
}

// Version returns a number that changes with the variables of a stack.
func Version(s *store.Snapshot, stack string) uint64 {
	return Records().Resource(s, stack).GetMeta().GetVersion().GetIndex()
}

// CheckOne validates a variable. The error has no part of its value.
func CheckOne(name, value string) error {
	switch {
	case !namePattern.MatchString(name):
		return model.Invalidf("%.40q is not a name of a variable: use letters, digits and _, and do not begin with a digit", name)
	case strings.HasPrefix(name, "COMPOSE_"):
		return model.Invalidf("variable %s configures how the files are found, before the stack is known: set it in the file .env", name)
	case !utf8.ValidString(value) || strings.Contains(value, "\x00"):
		return model.Invalidf("variable %s is not UTF-8 text: store binary data with `skep secret create`", name)
	}
	return nil
}

// checkSize refuses the variables of a stack if they exceed MaxBytes, or if their authors do.
func checkSize(v *skepv1.StackVariables) error {
	values := proto.Size(&skepv1.StackVariables{Stack: v.GetStack(), Values: v.GetValues()})
	if values > MaxBytes || proto.Size(&skepv1.StackVariables{Authors: v.GetAuthors()}) > MaxBytes {
		return model.Invalidf("the variables of stack %s would exceed %d KiB: store large values with `skep secret create`",
			v.GetStack(), MaxBytes>>10)
	}
	return nil
}

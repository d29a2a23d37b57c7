// Package redact removes what may be confidential from services and tasks, and describes changes without it. It serves
// the callers and logs that may show how a service is set up, but not what its containers are given or print.
//
// The functions return copies and keep no state.
package redact

import (
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
)

// Hidden replaces a redacted value.
const Hidden = "(hidden)"

// Copy returns m without environment values, commands, hooks, the options of drivers, the errors of containers, bytes,
// and the fields that have the option debug_redact. The names of variables and options remain.
func Copy[M proto.Message](m M) M {
	return copyWith(m, func(m proto.Message) {
		hideSettings(m)
		hideOutput(m)
	})
}

// Settings is Copy for those who may read logs: it keeps the errors of containers.
func Settings[M proto.Message](m M) M { return copyWith(m, hideSettings) }

func copyWith[M proto.Message](m M, hide func(proto.Message)) M {
	if !m.ProtoReflect().IsValid() {
		return m
	}
	m = proto.CloneOf(m)
	walk(m.ProtoReflect(), hide)
	return m
}

func walk(m protoreflect.Message, hide func(proto.Message)) {
	hide(m.Interface())
	m.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		options, _ := f.Options().(*descriptorpb.FieldOptions)
		switch {
		case f.Kind() == protoreflect.BytesKind || options.GetDebugRedact():
			m.Clear(f)
		case f.Message() == nil || f.IsMap() && f.MapValue().Message() == nil:
		case f.IsMap():
			v.Map().Range(func(_ protoreflect.MapKey, v protoreflect.Value) bool {
				walk(v.Message(), hide)
				return true
			})
		case f.IsList():
			for i := range v.List().Len() {
				walk(v.List().Get(i).Message(), hide)
			}
		default:
			walk(v.Message(), hide)
		}
		return true
	})
}

// hideSettings redacts the fields of one message. TestContainerFields lists the strings of a container that remain.
func hideSettings(m proto.Message) {
	switch m := m.(type) {
	case *api.ContainerSpec:
		for i, variable := range m.GetEnv() {
			if name, _, ok := strings.Cut(variable, "="); ok {
				m.Env[i] = name + "=" + Hidden
			}
		}
		// Compose files interpolate variables into commands.
		m.Command, m.Args, m.PullOptions = hideList(m.GetCommand()), hideList(m.GetArgs()), nil
		hideHooks(m.GetLabels())
	case *api.HealthConfig:
		if test := m.GetTest(); len(test) > 1 {
			m.Test = []string{test[0], Hidden}
		}
	case *api.Annotations:
		hideHooks(m.GetLabels())
	case *api.Driver: // tokens of log servers, passwords of network file systems
		hideValues(m.GetOptions())
	case *api.ExternalCA:
		hideValues(m.GetOptions())
	case *api.JoinTokens:
		m.Reset()
	}
}

// hideOutput redacts what one message quotes of the output of containers.
func hideOutput(m proto.Message) {
	switch m := m.(type) {
	case *api.TaskStatus: // a node's error quotes the output of the container, its health check and its hooks
		if m.GetErr() != "" && m.GetState() > api.TaskState_PENDING {
			m.Err = Hidden
		}
	case *api.UpdateStatus: // it may quote a task's error
		m.Message = ""
	}
}

func hideList(list []string) []string {
	if len(list) == 0 {
		return nil
	}
	return []string{Hidden}
}

func hideValues(options map[string]string) {
	for key := range options {
		options[key] = Hidden
	}
}

func hideHooks(labels map[string]string) {
	for key := range labels {
		if containeropt.HoldsHooks(key) {
			labels[key] = Hidden
		}
	}
}

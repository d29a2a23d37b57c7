package variables

import (
	"bytes"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/store"
)

// Author is the user who last changed a variable.
type Author = skepv1.VariableAuthor

// IsOperator reports whether an author is known not to be an admin. A variable without an author counts as an admin's.
func IsOperator(a *Author) bool { return a != nil && !a.GetAdmin() }

// Usage says what deployments have done with the values of a stack's variables. With the zero value, none has run.
type Usage struct {
	// Now is the time of the change, and Succeeded the beginning of the last deployment that has worked.
	Now, Succeeded time.Time
	// Settings are the encoded specs of the services that work, and the values of their secrets.
	Settings [][]byte
}

// SettingsOf returns the part of Usage.Settings that belongs to a service.
func SettingsOf(s *store.Snapshot, service *api.Service) [][]byte {
	spec, _ := proto.Marshal(service.GetSpec()) // it has been stored
	list := [][]byte{spec}
	for _, r := range service.GetSpec().GetTask().GetContainer().GetSecrets() {
		list = append(list, s.Secret(r.GetSecretId()).GetSpec().GetData())
	}
	return list
}

// Runs reports whether the settings contain a value. A short one may be there by coincidence.
func (u Usage) Runs(value string) bool {
	return value != "" && slices.ContainsFunc(u.Settings, func(data []byte) bool { return bytes.Contains(data, []byte(value)) })
}

// Change returns the variables after a request, and what has changed. before is nil if the stack has no variables.
func Change(
	before *skepv1.StackVariables, req *skepv1.SetVariablesRequest, by *Author, u Usage,
) (*skepv1.StackVariables, *skepv1.SetVariablesResponse, error) {
	after := &skepv1.StackVariables{Stack: req.GetStack(), Values: map[string]string{}, Authors: map[string]*Author{}}
	after.Previous, after.Changes = map[string]*skepv1.PreviousValue{}, map[string]*skepv1.VariableChange{}
	maps.Copy(after.GetChanges(), before.GetChanges())
	maps.Copy(after.GetPrevious(), before.GetPrevious())
	maps.Copy(after.GetValues(), before.GetValues())
	maps.Copy(after.GetAuthors(), before.GetAuthors())
	for _, name := range req.GetRemove() {
		if !has(before, name) {
			return nil, nil, errUnknown(req.GetStack(), name)
		}
		delete(after.GetValues(), name)
		delete(after.GetPrevious(), name)
		delete(after.GetChanges(), name)
	}
	var restored []string
	for _, name := range req.GetRestore() {
		if err := checkRestore(before, req, name); err != nil {
			return nil, nil, err
		}
		if !before.GetChanges()[name].GetRollback() { // a repeated rollback changes nothing
			after.Values[name], restored = before.GetPrevious()[name].GetValue(), append(restored, name)
		}
	}
	for name, value := range req.GetSet() {
		if err := CheckOne(name, value); err != nil {
			return nil, nil, err
		}
		after.Values[name] = value
	}
	resp := &skepv1.SetVariablesResponse{Changed: !maps.Equal(before.GetValues(), after.GetValues())}
	names := slices.AppendSeq(slices.Concat(req.GetRemove(), restored), maps.Keys(req.GetSet()))
	slices.Sort(names)
	var changed []string
	for _, name := range slices.Compact(names) {
		if by != nil && attribute(before, after, name, by) {
			resp.Adopted = append(resp.Adopted, name)
		}
		if slices.Contains(restored, name) && keepsAuthor(before.GetPrevious()[name], by) {
			restoreAuthor(before, after, name)
		}
		was, wasSet := before.GetValues()[name]
		if is, isSet := after.GetValues()[name]; isSet && (!wasSet || was != is) {
			noteChange(before, after, name, slices.Contains(restored, name), u)
			changed = append(changed, name)
		}
	}
	trimPrevious(after, changed)
	return after, resp, checkSize(after)
}

// has reports whether a variable has a value, or was removed by an operator.
func has(v *skepv1.StackVariables, name string) bool {
	_, isSet := v.GetValues()[name]
	return isSet || v.GetAuthors()[name] != nil
}

// wasAdmins reports whether a variable has an admin's value, or had one that operators have replaced.
func wasAdmins(v *skepv1.StackVariables, name string) bool {
	_, isSet := v.GetValues()[name]
	return isSet && !IsOperator(v.GetAuthors()[name]) || v.GetAuthors()[name].GetOverridesAdmin()
}

// attribute records in after who has set or removed a variable. It reports whether an admin has adopted it unchanged.
func attribute(before, after *skepv1.StackVariables, name string, by *Author) (isAdopted bool) {
	former := before.GetAuthors()[name]
	was, wasSet := before.GetValues()[name]
	is, isSet := after.GetValues()[name]
	isUnchanged := was == is && wasSet == isSet
	if isUnchanged && (!by.GetAdmin() || former.GetAdmin()) {
		return false
	}
	author := &Author{User: by.GetUser(), Admin: by.GetAdmin(), OverridesAdmin: wasAdmins(before, name) && !by.GetAdmin()}
	// The removal of an admin's value selects a default or an empty string in its place, so it is remembered.
	if isSet || author.GetOverridesAdmin() {
		after.Authors[name] = author
	} else {
		delete(after.GetAuthors(), name)
	}
	return isUnchanged
}

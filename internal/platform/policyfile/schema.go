package policyfile

import (
	"encoding/json"
	"reflect"

	"github.com/skep-dev/skep/internal/core/access/admissionrules"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
)

// schema is the part of JSON Schema that the format needs.
type schema struct {
	Dialect              string             `json:"$schema,omitempty"`
	Title                string             `json:"title,omitempty"`
	Description          string             `json:"description,omitempty"`
	Type                 []string           `json:"type,omitempty"`
	Enum                 []any              `json:"enum,omitempty"`
	Items                *schema            `json:"items,omitempty"`
	Properties           map[string]*schema `json:"properties,omitempty"`
	Required             []string           `json:"required,omitempty"`
	AdditionalProperties *bool              `json:"additionalProperties,omitempty"`
}

// Schema returns the JSON Schema of policy files.
func Schema() ([]byte, error) {
	s := schemaOf(reflect.TypeFor[file](), nil)
	s.Dialect, s.Title = "https://json-schema.org/draft/2020-12/schema", "The policy of a Skep swarm"
	return json.MarshalIndent(s, "", "  ")
}

// enums returns the values of the fields with an enum tag.
func enums() map[string][]any {
	all := map[string][]any{}
	for _, c := range containeropt.Consents() {
		all["consents"] = append(all["consents"], c)
	}
	for _, r := range admissionrules.Rules() {
		all["rules"] = append(all["rules"], r.Name)
	}
	for r := users.Auditor; r <= users.Admin; r++ {
		all["roles"] = append(all["roles"], r.String())
	}
	return all
}

func schemaOf(t reflect.Type, enum []any) *schema {
	switch {
	case t.Kind() == reflect.Pointer:
		return schemaOf(t.Elem(), enum)
	case t.Kind() == reflect.Slice:
		return &schema{Type: []string{"array"}, Items: schemaOf(t.Elem(), enum)}
	case t.Kind() == reflect.Bool:
		return &schema{Type: []string{"boolean"}}
	case t.Kind() == reflect.Int:
		return &schema{Enum: []any{version}}
	case t == reflect.TypeFor[count]():
		return &schema{Type: []string{"integer"}}
	case enum != nil:
		return &schema{Enum: enum}
	case t.Kind() == reflect.String:
		return &schema{Type: []string{"string", "number"}}
	}
	s := &schema{Type: []string{"object"}, Properties: map[string]*schema{}, AdditionalProperties: new(false)}
	for f := range fieldsOf(reflect.New(t).Elem()) {
		s.Properties[f.name] = schemaOf(f.value.Type(), enums()[f.tag.Get("enum")])
		s.Properties[f.name].Description = f.tag.Get("doc")
		if f.tag.Get("required") != "" {
			s.Required = append(s.Required, f.name)
		}
	}
	return s
}

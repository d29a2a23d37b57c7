package authz

import (
	"crypto/x509"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
)

// RoleRules give roles to client certificates. The zero value knows only the organizational
// units skep-admin, skep-operator, skep-viewer and skep-auditor.
type RoleRules struct {
	rules []roleRule
}

type roleRule struct {
	field, name string // "cn" or "ou"; "*" applies when no other rule matches
	role        users.Role
}

// ParseRoleRules reads rules of the form cn=NAME:ROLE, ou=NAME:ROLE or *:ROLE.
func ParseRoleRules(texts []string) (RoleRules, error) {
	var out RoleRules
	for _, text := range texts {
		subject, roleName, found := strings.CutLast(text, ":")
		if !found {
			return RoleRules{}, badRule(text)
		}
		role, known := users.RoleNamed(roleName)
		rule := roleRule{field: subject, role: role}
		if rule.field != "*" {
			var ok bool
			rule.field, rule.name, ok = strings.Cut(subject, "=")
			rule.field = strings.ToLower(rule.field)
			if !ok || rule.name == "" || rule.field != "cn" && rule.field != "ou" {
				return RoleRules{}, badRule(text)
			}
		}
		if !known {
			return RoleRules{}, badRule(text)
		}
		out.rules = append(out.rules, rule)
	}
	return out, nil
}

func badRule(text string) error {
	return model.Errorf(model.Invalid,
		"role rule %q must be cn=NAME:ROLE, ou=NAME:ROLE or *:ROLE, and ROLE must be admin, operator, viewer, auditor or none", text)
}

// RoleOf returns the role of a verified client certificate: the highest granted by its organizational units and
// the matching rules, otherwise that of the "*" rule, otherwise none. If there are no rules at all, the fallback
// is admin, as in Docker.
func (r RoleRules) RoleOf(cert *x509.Certificate) users.Role {
	var found []users.Role
	fallback := users.NoRole
	if len(r.rules) == 0 {
		fallback = users.Admin
	}
	for _, ou := range cert.Subject.OrganizationalUnit {
		if name, ok := strings.CutPrefix(ou, "skep-"); ok {
			if role, known := users.RoleNamed(name); known {
				found = append(found, role)
			}
		}
	}
	for _, rule := range r.rules {
		switch {
		case rule.field == "*":
			fallback = rule.role
		case rule.field == "cn" && cert.Subject.CommonName == rule.name,
			rule.field == "ou" && slices.Contains(cert.Subject.OrganizationalUnit, rule.name):
			found = append(found, rule.role)
		}
	}
	if len(found) > 0 {
		return slices.Max(found)
	}
	return fallback
}

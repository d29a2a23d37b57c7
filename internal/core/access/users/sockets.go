package users

import (
	"io"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/apigrant"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// approvals records, by service ID, the grants that passed admission. A label alone grants nothing: versions that do not
// know it let any operator store it.
func approvals() store.Collection[*skepv1.SocketApproval] {
	return store.Collection[*skepv1.SocketApproval]{Kind: model.SocketApprovalKind, Description: "a service's approved API access"}
}

// ApproveSockets records the grants that an admitted transaction sets, with their author, and forgets those of removed
// services.
func ApproveSockets(tx *store.Tx, random io.Reader, author string) error {
	for _, e := range slices.Clone(tx.Events()) {
		if e.Table != model.Services {
			continue
		}
		old, _ := e.Old.(*api.Service)
		service, _ := e.New.(*api.Service)
		was, is := apigrant.Of(old.GetSpec().GetAnnotations()), apigrant.Of(service.GetSpec().GetAnnotations())
		var err error
		if r := approvals().Resource(tx.Snapshot(), e.ID()); service == nil && r != nil {
			err = tx.Remove(model.Resources, r.GetId())
		} else if is.Level != apigrant.None && !is.Equal(was) {
			approval := &skepv1.SocketApproval{Grants: []string{is.String()}, MadeBy: author}
			if approved(tx.Snapshot(), e.ID(), was) { // running tasks have it, and an automatic rollback returns to it
				approval.Grants = append(approval.Grants, was.String())
			}
			err = approvals().Put(tx, random, e.ID(), approval)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// SocketAuthor returns who has given a service its API access, or "" if that is not recorded.
func SocketAuthor(s *store.Snapshot, serviceID string) string {
	return approvals().Get(s.Whole(), serviceID).GetMadeBy()
}

func approved(s *store.Snapshot, serviceID string, g apigrant.Grant) bool {
	return slices.Contains(approvals().Get(s.Whole(), serviceID).GetGrants(), g.String())
}

// TaskGrant returns what the socket of a task permits now: the narrower of the grants that the task started with and
// that its service has. It returns a Denied error if that is nothing.
func TaskGrant(s *store.Snapshot, taskID string) (apigrant.Grant, error) {
	t := s.Whole().Task(taskID)
	service := s.Whole().Service(t.GetServiceId())
	if service == nil || model.Terminal(t.GetStatus().GetState()) {
		return apigrant.Grant{}, model.Errorf(model.Denied, "permission denied: task %s has ended", taskID)
	}
	g, now := apigrant.Of(t.GetServiceAnnotations()), apigrant.Of(service.GetSpec().GetAnnotations())
	if g.Covers(now) {
		g = now
	}
	switch {
	case g.Level == apigrant.None || !now.Covers(g):
		return apigrant.Grant{}, model.Errorf(model.Denied, "permission denied: service %s no longer has the API access of task %s",
			model.NameOf(service), model.TaskName(t))
	case !approved(s, service.GetId(), now) && !approved(s, service.GetId(), g): // a write that widens it is not admitted yet
		return apigrant.Grant{}, model.Errorf(model.Denied,
			"permission denied: the label %s of service %s was set before the swarm supported it: remove it and set it again",
			apigrant.Label, model.NameOf(service))
	}
	return g, nil
}

func accessOfTask(s *store.Snapshot, taskID string) (Access, error) {
	g, err := TaskGrant(s, taskID)
	if err != nil {
		return Access{}, err
	}
	return Access{Role: roleOf(g.Level), Scope: ScopeIn(s, g.Stacks)}, nil
}

func roleOf(l apigrant.Level) Role { return [...]Role{NoRole, Discovery, Viewer, Operator}[l] }

// Covers reports whether a has all the permissions of a socket.
func (a Access) Covers(g apigrant.Grant) bool {
	outside := func(stack string) bool { return !a.Scope.Holds(stack + "_x") }
	return g.Level == apigrant.None ||
		a.Role.Includes(roleOf(g.Level)) && (a.Scope.Whole() || len(g.Stacks) > 0 && !slices.ContainsFunc(g.Stacks, outside))
}

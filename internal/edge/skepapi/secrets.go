package skepapi

import (
	"context"
	"net/http"

	"google.golang.org/grpc"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/cluster"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

func (a *API) secretEndpoints() []Endpoint {
	return []Endpoint{
		onLeader(a, Endpoint{
			Pattern: "POST /skep/v1/secrets/{id}/rotate", Role: users.Operator, Scope: httpapi.Filtered,
			Summary: "rotated secret",
			Doc:     "Gives a secret a new value and starts a rolling update of its services.",
		}, rotateSecret),
		onLeader(a, Endpoint{
			Pattern: "POST /skep/v1/secrets/{id}/rollback", Role: users.Operator, Scope: httpapi.Filtered, OptionalBody: true,
			Summary: "rolled back secret",
			Doc:     "Restores the previous value of a secret.",
		}, rollBackSecret),
		onLeader(a, Endpoint{
			Pattern: "POST /skep/v1/secrets/{id}/plan", Role: users.Operator, Scope: httpapi.Filtered,
			Summary: "planned the rotation of secret",
			Doc:     "Returns which tasks a rotation or its rollback would restart.",
		}, planRotation),
	}
}

func rotateSecret(
	ctx context.Context, leader grpc.ClientConnInterface, r *http.Request, body *client.RotationRequest,
) (*skepv1.RotateSecretResponse, error) {
	id, err := secretOf(ctx, leader, r)
	if err != nil {
		return nil, err
	}
	return skepv1.NewSecretsClient(leader).Rotate(ctx, &skepv1.RotateSecretRequest{SecretId: id, Data: body.Data, Skip: body.Skip})
}

func rollBackSecret(
	ctx context.Context, leader grpc.ClientConnInterface, r *http.Request, body *client.RotationRequest,
) (*skepv1.RotateSecretResponse, error) {
	id, err := secretOf(ctx, leader, r)
	if err != nil {
		return nil, err
	}
	return skepv1.NewSecretsClient(leader).Rollback(ctx, &skepv1.RollbackSecretRequest{SecretId: id, Skip: body.Skip})
}

func planRotation(
	ctx context.Context, leader grpc.ClientConnInterface, r *http.Request, body *client.RotationRequest,
) (*skepv1.StackPlan, error) {
	authz.SetDryRun(r.Context(), true)
	id, err := secretOf(ctx, leader, r)
	if err != nil {
		return nil, err
	}
	return skepv1.NewSecretsClient(leader).PlanRotation(ctx,
		&skepv1.PlanRotationRequest{SecretId: id, Rollback: body.Rollback, Skip: body.Skip})
}

// secretOf returns the ID of the secret that the path of a request names, and makes it the object of the audit record.
func secretOf(ctx context.Context, leader grpc.ClientConnInterface, r *http.Request) (string, error) {
	secret, err := cluster.FindSecret(ctx, api.NewControlClient(leader), r.PathValue("id"))
	if err != nil {
		return "", err
	}
	authz.SetObject(r.Context(), model.NameOf(secret))
	return secret.GetId(), nil
}

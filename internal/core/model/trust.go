package model

const (
	// TrustKind is the kind, and the name, of the resource that says which images need a signature.
	TrustKind = "skep.trust"
	// SignaturesKind is the kind of the resources with the signatures of an image. Their names begin with it.
	SignaturesKind = "skep.signatures"
)

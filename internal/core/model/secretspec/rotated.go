package secretspec

// RotatedLabel marks a secret of a stack whose value comes from a rotation, and is in none of its files. It is not stored:
// the leader adds it to the secrets that it returns.
const RotatedLabel = "skep.secret.rotated"

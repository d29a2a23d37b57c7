package model

// LimitKind is the kind of the resources that hold the quotas of stacks. Each is named KIND/STACK.
const LimitKind = "skep.limit"

// Package convert turns the Docker API's swarm types into stored records and back.
// Store… functions make what is stored, with Docker's defaults and its errors for
// values it does not know; Docker… functions make what clients read. What a client
// stores it reads back: nil and empty, units and enums keep their meaning.
//
// All functions are pure, and their results share no mutable memory. Validation beyond
// well-formedness is left to control/ops.
package convert

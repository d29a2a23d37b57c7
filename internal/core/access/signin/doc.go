// Package signin decides who may exchange an OpenID Connect token for the certificate of a user. It validates identity
// providers and the rules of users, matches the claims of tokens, and keeps the records that make a token work once.
//
// The functions read an immutable snapshot or write within a transaction, and keep no state. Package platform/idp verifies
// a token's signature and issuer before it arrives here.
package signin

// Package pki reads what TLS and tokens are made of: files of certificates and keys, responses to staple, ticket keys, secrets,
// the names in a client's certificate, and how a pool's nodes are verified. It is pure: files come as bytes, time as an argument.
//
// Blocks reads every file of certificates and keys, however it was saved. encoding/pem does not do for that, because it passes over
// what it cannot read.
//
// Guarantee: what several packages need to know of a certificate or of a file of keys is decided here once, so that `roost check` refuses
// what a listener would refuse, and a probe trusts a node exactly when requests do.
//
// Trap: a response to staple is matched and dated, but its signature is not checked. That is for clients, which have to do
// it in any case. A forged one would only be refused by them.
package pki

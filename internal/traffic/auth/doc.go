// Package auth holds no code. Each subpackage checks one kind of credentials that a client presents: a password, a
// signed token, or the approval of an authentication service.
//
// Package proxy decides when a request is checked. Access to the admin API is in internal/admin.
package auth

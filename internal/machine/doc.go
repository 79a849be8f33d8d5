// Package machine holds no code. Each subpackage wraps one facility of the operating system, such as listeners, files or limits.
package machine

// Package compat holds no code. Its subpackages keep the interfaces of fnlb, scrimplb and earlier releases working.
package compat

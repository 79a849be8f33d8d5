// Package scrimplb is a drop-in replacement for scrimplb. It reads scrimplb's files, implements its
// gossip, and builds a configuration from the backends' announcements.
//
// An application that cannot be served is skipped and reported, without affecting other
// applications. An existing nginx file that lists servers is left unchanged until a backend has
// joined.
//
// Other members may still run the old program, which uses memberlist 0.1.0. They join only once, at
// startup, and their balancers write our announcements into nginx's file without validation.
package scrimplb

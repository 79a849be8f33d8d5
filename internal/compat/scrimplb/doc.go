// Package scrimplb takes the place of scrimplb: it reads its files, speaks its gossip, and makes a configuration of what backends
// announce.
//
// Guarantee: an application that can't be served is left out and named, and hides no other. A file for nginx that has servers stays as
// it is until a backend is heard.
//
// Trap: other members may run the old program, with memberlist 0.1.0. They join once and never again, and their balancers put what we
// announce into nginx's file unchecked.
package scrimplb

// Package roost exports the stable types of Roost.
package roost

package core

import (
	"reflect"
	"slices"
	"strings"
	"testing"
)

func TestEveryRouteFieldIsClassified(t *testing.T) {
	// These fields select a node, or are derived from other settings.
	notRules := strings.Fields("Name Pool PoolID Keys OnMissing Cookie SendToAll Port Redirect Learns Reserved DefaultKey AnyInstance KeepsConnections SendToOne NamesListener ChecksRewrite DropsPathFields InheritsCookie NeedsPlainPath HasTenants Held")
	var r Route
	var check func(parent reflect.Value, path, prefix string)
	check = func(parent reflect.Value, path, prefix string) {
		for field, v := range parent.Fields() {
			name := path + field.Name
			setting, _, _ := strings.Cut(prefix+field.Tag.Get("setting"), ",")
			switch {
			case slices.Contains(notRules, name):
				continue
			case v.Kind() == reflect.Struct:
				check(v, name+".", strings.TrimPrefix(setting+".", "."))
				continue
			case v.Kind() == reflect.Slice:
				v.Set(reflect.MakeSlice(v.Type(), 1, 1))
			case v.Kind() == reflect.Pointer:
				v.Set(reflect.New(v.Type().Elem()))
			case v.Kind() == reflect.Bool:
				v.SetBool(true)
			case reflect.TypeFor[int]().ConvertibleTo(v.Type()):
				v.Set(reflect.ValueOf(1).Convert(v.Type()))
			}
			got := r.Rules()
			other := r.Match.Conditions()
			if strings.HasPrefix(name, "Match.") {
				got, other = other, got
			}
			if got == 0 || got&(got-1) != 0 || other != 0 || got.First() != setting {
				t.Errorf("Route.%s yields the set %b (%q), want only %q; add the field to RuleSet or to notRules", name, got|other, got.First(), setting)
			}
			v.SetZero()
		}
	}
	check(reflect.ValueOf(&r).Elem(), "", "")
	if got := (r.Rules() | r.Match.Conditions()).First(); got != "" {
		t.Errorf("First() for an empty route = %q, want none", got)
	}
}

package changes

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"roost/internal/core"
)

// setting is the value of one setting, as text.
type setting struct {
	name, value string
	zero        bool // its field has the zero value
	local       bool
}

// none is the text of an empty value.
const none = "none"

// custom returns a setting whose text does not come from a single field.
func custom(name string, value any) setting {
	text := cmp.Or(valueText(value), none)
	return setting{name: name, value: text, zero: text == none}
}

// local is like custom, for a setting that may differ between balancers.
func local(name string, value any) setting {
	s := custom(name, value)
	s.local = true
	return s
}

// field is a struct field with its parsed tag.
type field struct {
	path []int // indexes of the fields that lead to it, through any pointers and slices
	name string

	words                  []string
	zero                   string
	local, content, custom bool

	unset setting // its value in a zero struct
}

// fieldsOf lists the fields of the struct typ at any depth, except those with the name "-".
func fieldsOf(typ reflect.Type, parent field) []field { return appendFields(nil, typ, parent) }

func appendFields(fields []field, typ reflect.Type, parent field) []field {
	for i := range typ.NumField() {
		sf := typ.Field(i)
		f := parseTag(sf)
		if f.name == "-" {
			continue
		}
		f.path = append(slices.Clip(parent.path), i)
		f.name = strings.Trim(parent.name+"."+f.name, ".")
		f.local = f.local || parent.local
		inner, nested := structIn(sf.Type)
		// A pointer to a struct is also a setting of its own, which switches a feature on.
		if !nested || sf.Type.Kind() == reflect.Pointer {
			own := f
			own.name = cmp.Or(f.name, "has "+strings.ToLower(sf.Name))
			fields = append(fields, own)
		}
		if nested {
			fields = appendFields(fields, inner, f)
		}
	}
	return fields
}

func parseTag(sf reflect.StructField) field {
	tag, ok := sf.Tag.Lookup("setting")
	if !ok {
		panic("changes: field " + sf.Name + " of the configuration has no setting tag")
	}
	options := strings.Split(tag, ",")
	f := field{name: options[0]}
	for _, option := range options[1:] {
		switch key, value, _ := strings.Cut(option, "="); key {
		case "local":
			f.local = true
		case "words":
			f.words = strings.Split(value, "|")
		case "zero":
			f.zero = value
		case "content":
			f.content = true
		case "custom":
			f.custom = true
		default:
			panic("changes: field " + sf.Name + " has the unknown option " + key)
		}
	}
	return f
}

// structIn returns the struct that typ is, points to or lists, unless that is a single value with a
// text of its own, such as an address.
func structIn(typ reflect.Type) (reflect.Type, bool) {
	for typ.Kind() == reflect.Pointer || typ.Kind() == reflect.Slice {
		typ = typ.Elem()
	}
	return typ, typ.Kind() == reflect.Struct && !typ.Implements(reflect.TypeFor[fmt.Stringer]())
}

// tags caches the fields of struct types, because a configuration may have thousands of routes.
type tags map[reflect.Type][]field

// settings returns the tagged settings of the struct that v points to, followed by more.
func (t tags) settings(v any, more ...setting) []setting {
	return append(t.appendSettings(nil, v), more...)
}

// appendSettings appends the tagged settings of the struct that v points to.
func (t tags) appendSettings(all []setting, v any) []setting {
	value := reflect.ValueOf(v).Elem()
	fields, ok := t[value.Type()]
	if !ok {
		fields = slices.DeleteFunc(fieldsOf(value.Type(), field{}), func(f field) bool { return f.custom })
		for i := range fields {
			fields[i].unset = fields[i].settingIn(reflect.Zero(value.Type()))
		}
		t[value.Type()] = fields
	}
	all = slices.Grow(all, len(fields))
	for i := range fields {
		if f := &fields[i]; value.Field(f.path[0]).IsZero() { // most fields of most routes
			all = append(all, f.unset)
		} else {
			all = append(all, f.settingIn(value))
		}
	}
	return all
}

// settingIn returns the setting that f is in the struct v.
func (f *field) settingIn(v reflect.Value) setting {
	text, zero := f.read(v, f.path)
	return setting{name: f.name, value: cmp.Or(text, none), zero: zero, local: f.local}
}

// read returns the text of the field at path below v. A nil pointer on the way counts as a zero
// struct, and a slice gives a list.
func (f *field) read(v reflect.Value, path []int) (text string, zero bool) {
	switch {
	case len(path) == 0:
		return f.text(v), v.IsZero() || ((v.Kind() == reflect.Slice || v.Kind() == reflect.Map) && v.Len() == 0)
	case v.Kind() == reflect.Struct:
		return f.read(v.Field(path[0]), path[1:])
	case v.Kind() == reflect.Pointer && v.IsNil():
		return f.read(reflect.Zero(v.Type().Elem()), path)
	case v.Kind() == reflect.Pointer:
		return f.read(v.Elem(), path)
	}
	texts := make([]string, v.Len())
	zero = true
	for i := range texts {
		text, isZero := f.read(v.Index(i), path)
		texts[i] = cmp.Or(text, none)
		zero = zero && isZero
	}
	if zero {
		return "", true // whatever the number of elements
	}
	return valueText(texts), false
}

func (f *field) text(v reflect.Value) string {
	switch {
	case f.zero != "" && v.IsZero():
		return f.zero
	case f.content:
		return contentText(v.String())
	case f.words == nil && v.Kind() == reflect.Pointer:
		if _, nested := structIn(v.Type()); nested {
			return strconv.FormatBool(!v.IsNil())
		}
		return valueText(v.Interface())
	case f.words == nil:
		return valueText(v.Interface())
	case v.CanUint():
		return f.words[v.Uint()]
	case v.IsZero():
		return f.words[0]
	}
	return f.words[1]
}

// valueText is like fmt.Sprint, but faster for the most common values, and it hides secrets.
func valueText(v any) string {
	switch v := v.(type) {
	case string:
		return v
	case core.PoolID:
		return string(v)
	case bool:
		return strconv.FormatBool(v)
	case int:
		return strconv.Itoa(v)
	case time.Duration:
		return v.String()
	case core.Secret:
		if len(v) == 0 {
			return ""
		}
		return v.Fingerprint()
	case []string:
		if text := strings.Join(v, " "); text != "" {
			return "[" + text + "]"
		}
		return ""
	}
	var items []string
	switch value := reflect.ValueOf(v); value.Kind() {
	case reflect.Pointer:
		if value.IsNil() {
			return ""
		}
		return valueText(value.Elem().Interface())
	case reflect.Slice:
		for i := range value.Len() {
			items = append(items, valueText(value.Index(i).Interface()))
		}
	case reflect.Map:
		keys := value.MapKeys()
		slices.SortFunc(keys, func(a, b reflect.Value) int { return cmp.Compare(fmt.Sprint(a), fmt.Sprint(b)) })
		for _, key := range keys {
			items = append(items, fmt.Sprint(key)+"="+valueText(value.MapIndex(key).Interface()))
		}
	default:
		return fmt.Sprint(v)
	}
	return valueText(items)
}

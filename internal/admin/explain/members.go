package explain

import (
	"fmt"
	"slices"
	"strings"

	"roost/internal/admin/api"
	"roost/internal/core"
	"roost/internal/traffic/route"
)

// memberKinds returns the API's name of each route.MemberKind.
func memberKinds() []string {
	return []string{route.MemberAbsent: "absent", route.MemberFalse: "false", route.MemberText: "text", route.MemberOther: "other"}
}

// bodyFaults returns the API's name of each route.BodyFault that a body's text can have.
func bodyFaults() []string {
	return []string{route.BodyInvalid: "invalid", route.BodyAmbiguous: "ambiguous", route.BodyTooComplex: "too_complex", route.BodyTooLarge: "too_large"}
}

// scanMembers searches text for the BodyMembers of an explanation, as the data path does. It returns
// nil if either is empty.
func scanMembers(text []byte, paths []string) *api.Body {
	if len(text) == 0 || len(paths) == 0 {
		return nil
	}
	var scan route.BodyScan
	scan.ResetForMembers(paths)
	scan.Write(text)
	scan.End()
	body := &api.Body{Fault: bodyFaults()[scan.Fault()]}
	if body.Fault != "" {
		return body
	}
	for _, path := range paths {
		m := scan.Member(path)
		body.Members = append(body.Members, api.BodyMember{Path: path, Kind: memberKinds()[m.Kind], Text: string(m.Text)})
	}
	return body
}

// givenMembers implements route.Members for the members in a request to the API.
type givenMembers []api.BodyMember

func (g givenMembers) Member(path string) route.Member {
	for _, m := range g {
		if m.Path == path {
			return route.Member{Kind: route.MemberKind(max(slices.Index(memberKinds(), m.Kind), 0)), Text: []byte(m.Text)}
		}
	}
	return route.Member{}
}

// noteMembers records the members of the body on which the route of r depends.
func (s *report) noteMembers(r core.Request) {
	var scan route.BodyScan
	scan.ResetForMatch(s.lv, &r, s.found.MustRedirect)
	switch paths := scan.MemberPaths(); {
	case paths == nil:
	case s.x.KeyInBody && s.x.RouteInBody() && s.cause() == s.x.Reply.Text:
		s.x.Reply.Text = fmt.Sprintf("routes match %s, but %s", strings.Join(paths, ", "), s.x.Reply.Text)
	case s.x.Members == nil:
		s.a.BodyMembers = paths
		s.note("the route depends on %s in the body; this is the result without a body, so pass one with --body FILE", strings.Join(paths, ", "))
	case s.x.Fault == route.NoBodyFault:
		for _, path := range paths {
			s.note("%s", describeMember(path, s.x.Members.Member(path)))
		}
	}
}

func describeMember(path string, m route.Member) string {
	switch m.Kind {
	case route.MemberAbsent:
		return fmt.Sprintf("%s is absent or null in the body", path)
	case route.MemberOther:
		return fmt.Sprintf("%s in the body is an object, an array or a long text, so it equals no value", path)
	}
	return fmt.Sprintf("%s in the body is %q", path, m.Text)
}

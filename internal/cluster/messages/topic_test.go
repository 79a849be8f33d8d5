package messages

import (
	"encoding/json"
	"os"
	"reflect"
	"testing"

	"roost/internal/core/keymemory"
)

// releasedQuestion has the layout of a Question on the wire, with a field for each feature.
type releasedQuestion struct {
	Question
	Certificates []byte             `json:"Certificates,omitempty"`
	Choices      *keymemory.Request `json:"Choices,omitempty"`
}

func TestTopicQuestionsMatchReleasedVersion(t *testing.T) {
	text, err := os.ReadFile("testdata/question.json")
	if err != nil {
		t.Fatal(err)
	}
	var released releasedQuestion
	if err := json.Unmarshal(text, &released); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		topic   string
		request any
		alone   releasedQuestion
	}{
		{"certificates", released.Certificates, releasedQuestion{Certificates: released.Certificates}},
		{keymemory.Topic, released.Choices, releasedQuestion{Choices: released.Choices}},
	} {
		want, _ := json.Marshal(c.alone)
		if got, err := EncodeTopicQuestion(c.topic, c.request); err != nil || string(got) != string(want) {
			t.Errorf("%s is encoded as %s, %v, want %s", c.topic, got, err, want)
		}
		request, _ := json.Marshal(c.request)
		if q, err := DecodeTopicQuestion(want); err != nil || string(q.Request(c.topic)) != string(request) || q.Request("weather") != nil {
			t.Errorf("DecodeTopicQuestion(%s) = %s, %v; want only the request %s for %s", want, q, err, request, c.topic)
		}
	}
}

func TestNullFieldIsNotATopicRequest(t *testing.T) {
	if q, err := DecodeTopicQuestion([]byte(`{"Choices":null}`)); err != nil || q.Request("choices") != nil {
		t.Errorf("DecodeTopicQuestion with a null field = %s, %v; want no request and no error", q, err)
	}
}

func TestFieldsOfQuestionAreReserved(t *testing.T) {
	for f := range reflect.TypeFor[Question]().Fields() {
		if !Reserved(f.Name) {
			t.Errorf("Reserved(%q) = false for a field of Question, want true", f.Name)
		}
	}
}

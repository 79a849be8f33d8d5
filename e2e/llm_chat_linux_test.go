package e2e

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
)

const (
	chatsPerModel = 8
	turnsPerChat  = 4
	// laterTurns is the number of turns, of both models, that can reuse an earlier one.
	laterTurns = 2 * chatsPerModel * (turnsPerChat - 1)
	// firstMessageTokens is the least length of a conversation's first message. Different
	// conversations share only a few tokens.
	firstMessageTokens = 300
	replyTokens        = 24
)

type chatMessage struct {
	Role    string `json:"role"`
	Content string `json:"content"`
}

// chatReply is a complete streamed response.
type chatReply struct {
	text         string
	promptTokens int
	cachedTokens int
}

// chatChunk is one line of a stream, in OpenAI's format or in Ollama's.
type chatChunk struct {
	Choices []struct{ Delta chatMessage }
	Usage   struct {
		Prompt  int `json:"prompt_tokens"`
		Details struct {
			Cached int `json:"cached_tokens"`
		} `json:"prompt_tokens_details"`
	}
	Message chatMessage
	Done    bool
}

// streamChat requests a streamed turn, and checks that it is complete and comes from the right model.
func streamChat(client *http.Client, url, session, model string, messages []chatMessage) (reply chatReply, _ error) {
	body, _ := json.Marshal(map[string]any{"model": model, "messages": messages, "stream": true, "max_tokens": replyTokens,
		"stream_options": map[string]any{"include_usage": true}, "options": map[string]any{"num_predict": replyTokens}})
	req, _ := http.NewRequest("POST", url, strings.NewReader(string(body)))
	req.Header.Set("Authorization", "Bearer "+inferenceKey)
	if session != "" {
		req.Header.Set("X-Session-ID", session)
	}
	resp, err := client.Do(req)
	if err != nil {
		return reply, err
	}
	defer resp.Body.Close()
	stream, err := io.ReadAll(resp.Body)
	if err != nil {
		return reply, err
	}
	var done bool
	for line := range strings.Lines(string(stream)) {
		var chunk chatChunk
		switch line = strings.TrimSpace(strings.TrimPrefix(line, "data:")); {
		case line == "[DONE]":
			done = true
		case json.Unmarshal([]byte(line), &chunk) == nil:
			for _, choice := range chunk.Choices {
				reply.text += choice.Delta.Content
			}
			reply.text += chunk.Message.Content
			reply.promptTokens = chunk.Usage.Prompt
			reply.cachedTokens = chunk.Usage.Details.Cached
			done = chunk.Done
		}
	}
	if !done || len(reply.text) != replyTokens || strings.Trim(reply.text, model) != "" {
		return reply, fmt.Errorf("want a complete stream with %d letters of %q; got status %d and %s", replyTokens, model, resp.StatusCode, stream)
	}
	return reply, nil
}

%% A callback for redirect_to_node: { ask: "http://127.0.0.1:9000/" }. Start it with: escript redirect.erl 9000
-module(redirect).
-export([main/1]).

%% 200: send the body to the client. 202: the client's server redirects it. 204: close the connection.
answer(<<"tcp">>, Address) -> {"200 OK", ["MOVED ", Address, "\n"]};
answer(<<"websocket">>, Address) -> {"200 OK", ["{\"method\":\"moved\",\"params\":[\"", Address, "\"]}"]};
answer(_Mqtt, _Address) -> {"204 No Content", ""}.

main([Port]) ->
    {ok, L} = gen_tcp:listen(list_to_integer(Port), [binary, {ip, loopback}, {packet, http}, {active, false}, {reuseaddr, true}, {backlog, 512}]),
    accept(L).
accept(L) -> {ok, S} = gen_tcp:accept(L), spawn(fun() -> try serve(S, 0) after gen_tcp:close(S) end end), accept(L).
serve(S, Length) ->
    case gen_tcp:recv(S, 0) of
        {ok, {http_header, _, 'Content-Length', _, N}} -> serve(S, list_to_integer(N));
        {ok, http_eoh} ->
            inet:setopts(S, [{packet, raw}]), {ok, Json} = gen_tcp:recv(S, Length),
            {Status, Body} = answer(field("protocol", Json), field("address", Json)),
            gen_tcp:send(S, ["HTTP/1.1 ", Status, "\r\nConnection: close\r\n\r\n", Body]);
        {ok, _} -> serve(S, Length);
        {error, _} -> ok
    end.
%% OTP 27 and later have json:decode/1.
field(Name, Json) -> {match, [Value]} = re:run(Json, [$", Name, "\":\"([^\"]*)"], [{capture, [1], binary}]), Value.

-- For wrk. Sends the NUL-separated requests of a file at random, and prints the totals as JSON.
-- Given a count, it sends them in order, prints the KeyId of that many replies, and exits.
local requests, sent, remaining = {}, 0, nil

function init(arguments)
  for text in io.open(arguments[1], "rb"):read("*a"):gmatch("%Z+") do
    requests[#requests + 1] = text
  end
  math.randomseed(os.time())
  remaining = tonumber(arguments[2])
  if not remaining then response = nil end
end

function request()
  sent = sent + 1
  return requests[remaining and sent % #requests + 1 or math.random(#requests)]
end

function response(status, _, body)
  if status ~= 200 then
    io.stderr:write(body)
    os.exit(1)
  end
  print("key " .. body:match('"KeyId":"(.-)"'))
  remaining = remaining - 1
  if remaining == 0 then os.exit(0) end
end

function done(summary, latency)
  local errors = summary.errors
  print(('{"requests": %d, "micros": %d, "p50": %d, "p99": %d, "errors": %d}'):format(summary.requests, summary.duration,
    latency:percentile(50), latency:percentile(99), errors.connect + errors.read + errors.write + errors.status + errors.timeout))
end

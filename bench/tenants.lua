-- For wrk. Sends NUL-separated requests at random, every hundredth from a second file, and prints the totals as JSON.
local files, sent = {{}, {}}, 0

function init(arguments)
  for index, requests in ipairs(files) do
    for text in io.open(arguments[index], "rb"):read("*a"):gmatch("%Z+") do
      requests[#requests + 1] = text
    end
  end
  math.randomseed(os.time())
end

function request()
  sent = sent + 1
  local requests = files[sent % 100 == 0 and 2 or 1]
  return requests[math.random(#requests)]
end

function done(summary, latency)
  local errors = summary.errors
  print(('{"requests": %d, "micros": %d, "p99": %d, "errors": %d}'):format(summary.requests, summary.duration,
    latency:percentile(99), errors.connect + errors.read + errors.write + errors.status + errors.timeout))
end

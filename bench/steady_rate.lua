-- For wrk. Repeats the request in a file, prints the replies per second, and exits. Its arguments are the file, a number of replies
-- and the seconds to measure. It starts at the first whole second after those replies, so that the TLS handshakes do not count.
local text, uncounted, seconds, start
local counted = 0

function init(arguments)
  text = io.open(arguments[1], "rb"):read("*a")
  uncounted, seconds = tonumber(arguments[2]), tonumber(arguments[3])
end

function request()
  return text
end

function response(status, _, body)
  if status ~= 200 then
    io.stderr:write(body)
    os.exit(1)
  end

  local now = os.time()
  if not start then
    uncounted = uncounted - 1
    if uncounted == 0 then start = now + 1 end
  elseif now >= start + seconds then
    print("rate " .. counted / seconds)
    os.exit(0)
  elseif now >= start then
    counted = counted + 1
  end
end

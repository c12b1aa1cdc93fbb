-- The three date formats of RFC 9110 section 5.6.7. As in HAProxy, a wrong weekday and trailing text are ignored, and
-- a field that is too large carries over, so a strict parser cannot be used.
local _, exports = ...
local match, tonumber, check = string.match, tonumber, exports.check

local MONTHS = { Jan = 1, Feb = 2, Mar = 3, Apr = 4, May = 5, Jun = 6, Jul = 7, Aug = 8, Sep = 9, Oct = 10, Nov = 11, Dec = 12 }
local TIME = "(%d%d):(%d%d):(%d%d)"
-- Days from 1 March of the year 0 to 1 January 1970.
local EPOCH_DAYS = 719468

local function unix_time(day, month, year, hour, minute, second)
  if not MONTHS[month] then return nil end
  -- Count years from March, so that the leap day comes last.
  year, month = tonumber(year) - (MONTHS[month] < 3 and 1 or 0), (MONTHS[month] + 9) % 12
  local days = year * 365 + year // 4 - year // 100 + year // 400 + (153 * month + 2) // 5 + tonumber(day) - 1 - EPOCH_DAYS
  return ((days * 24 + tonumber(hour)) * 60 + tonumber(minute)) * 60 + tonumber(second)
end

local function imf(text)
  return unix_time(match(check(text, "string", "imf_date"), "^%u%l%l, (%d%d) (%a+) (%d%d%d%d) " .. TIME .. " GMT"))
end

local function rfc850(text)
  local day, month, year, hour, minute, second =
    match(check(text, "string", "rfc850_date"), "^%u%l+day, (%d%d)%-(%a+)%-(%d%d%d?%d?) " .. TIME .. " GMT")
  if year and #year == 2 then year = (tonumber(year) <= 60 and "20" or "19") .. year end
  return unix_time(day, month, year, hour, minute, second)
end

local function asctime(text)
  local month, day, hour, minute, second, year =
    match(check(text, "string", "asctime_date"), "^%u%l%l (%a+) ([ %d]%d) " .. TIME .. " (%d%d%d%d)")
  return unix_time(day, month, year, hour, minute, second)
end

core.imf_date, core.rfc850_date, core.asctime_date = imf, rfc850, asctime
function core.http_date(text) return imf(text) or rfc850(text) or asctime(text) end

-- Builds the environment of scripts, which they can read but not change. Runs once in each new
-- state, with that state's own globals, to which no script ever gets a reference.
--
-- Scripts see a table through a seal, a read-only proxy: an empty table that looks everything up in
-- the real one and refuses assignments. Should a key get into a seal all the same, it is removed
-- after each run (`calls.rs`), so that no script leaves anything behind for the next.

local native = ...

local error, next, pairs, type = error, next, pairs, type
local getmetatable, rawset, setmetatable = getmetatable, rawset, setmetatable
local concat, loadstring = table.concat, native.loadstring

local seals = {}

local function seal(real, more)
  local shown = { __index = real, __newindex = native.refuse_change, __sealed = true }
  for key, value in pairs(more or {}) do shown[key] = value end
  shown.__metatable = more and more.__metatable or native.nothing
  local sealed = setmetatable({}, shown)
  seals[sealed] = shown
  return sealed
end

native.nothing = setmetatable({}, {
  __newindex = native.refuse_change, __metatable = false, __sealed = true,
})
seals[native.nothing] = {}

-- Makes it an error to read a missing key of `real`.
local function strict(real)
  return setmetatable(real, { __index = native.refuse_missing })
end

-- Collects the pieces first: if scripts ran while their text is being compiled, its name could be
-- garbage-collected.
local function load(reader, name)
  if type(reader) ~= "function" then
    error("bad argument #1 to 'load' (function expected, got " .. type(reader) .. ")", 2)
  end
  local pieces = {}
  while true do
    local piece = reader()
    if piece == nil or piece == "" then break end
    if type(piece) ~= "string" then return nil, "reader function must return a string" end
    pieces[#pieces + 1] = piece
  end
  return loadstring(concat(pieces), name or "=(load)")
end

local collectgarbage = collectgarbage
local settings = { stop = true, restart = true, setpause = true, setstepmul = true }
local function collect(what, argument)
  if what and settings[what] then return 0 end
  return collectgarbage(what or "collect", argument)
end

local string = string
for _, name in pairs({ "find", "match", "gmatch", "gsub" }) do
  string[name] = native[name]
end
string.gfind = string.gmatch
for _, name in pairs({ "insert", "remove", "sort" }) do
  table[name] = native[name]
end
math.random, math.randomseed = native.random, native.randomseed

local global_values = {
  assert = assert, collectgarbage = collect, coroutine = seal(coroutine), error = error,
  gcinfo = gcinfo, getfenv = getfenv, getmetatable = getmetatable, ipairs = ipairs, load = load,
  loadstring = loadstring, math = seal(math), next = next, pairs = pairs, pcall = native.pcall,
  rawequal = rawequal, rawget = rawget, rawset = native.rawset, select = select,
  setfenv = native.setfenv, setmetatable = native.setmetatable, string = seal(string),
  table = seal(table), tonumber = tonumber, tostring = tostring, type = type,
  unpack = native.unpack, xpcall = xpcall, _VERSION = _VERSION,
  bit = seal(native.bit), cjson = seal(native.cjson), cmsgpack = seal(native.cmsgpack),
  struct = seal(native.struct), redis = seal(native.redis),
  -- The clock may differ between nodes: a script runs on one, and the others get its writes.
  os = seal({ clock = os.clock }),
}
strict(global_values)

-- The metatable that all strings share.
local string_metatable = getmetatable("")
string_metatable.__index = string
string_metatable.__metatable = seal({ __index = global_values.string })

-- The globals. While a library is loaded, another table is behind them.
local globals = seal(global_values)
rawset(global_values, "_G", globals)
local globals_metatable = seals[globals]

local library = strict({ redis = seal(strict(native.library)) })

local function set_loading(is_loading)
  globals_metatable.__index = is_loading and library or global_values
end

-- `getfenv` must not return the state's own globals for functions that are defined here.
for _, own_function in pairs({ load, collect }) do
  setfenv(own_function, globals)
end

return globals, global_values, set_loading, seals
